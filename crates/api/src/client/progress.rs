//! The progress of one exchange, that is, one HTTP request and its response. It distinguishes a slow network from a
//! frozen node.
//!
//! Suppose that a client uploads a large file over a slow link. A fixed time limit would end the request although the
//! node is healthy.
//!
//! So the time limit of an exchange counts from its last progress. Progress is a byte that arrives at either end, which
//! the connection's *meter* counts. A proxy or a tunnel may accept a large request immediately, and pass it on slowly.
//! So for such a request, a sign of life on another connection counts, too. `line.py` in the Python package has the
//! same rules.
//!
//! # Invariants
//!
//! * An exchange extends its time limit by at most one second for each KiB.
//! * Signs of life count for at most [`BUFFERED_MAX`] after the last byte.

use std::time::{Duration, Instant};

use axum::http::Extensions;
use hyper_util::client::legacy::connect::CaptureConnection;

use super::meter::TrafficMeter;

/// The progress of one exchange. Its times count from the beginning of the exchange.
#[derive(Default)]
pub(super) struct ExchangeProgress {
    /// The size of the request's body in bytes.
    size: u64,
    /// The first and the latest reading of the meter.
    readings: Option<(u64, u64)>,
    /// The last time at which the meter, which counts the bytes of the connection, had advanced.
    moved_at: Duration,
    /// The last time at which the node gave a sign of life on another connection.
    alive_at: Duration,
}

impl ExchangeProgress {
    pub(super) fn new(size: usize) -> Self {
        Self { size: size as u64, ..Self::default() }
    }

    /// Waits until the exchange has made no progress for `limit`. `is_alive` asks the node for a sign of life.
    pub(super) async fn stalled<F: Future<Output = bool>>(
        &mut self,
        limit: Duration,
        connection: &CaptureConnection,
        is_alive: impl Fn() -> F,
    ) {
        let begin = Instant::now();
        loop {
            let left = limit.saturating_add(self.gained()).saturating_sub(begin.elapsed());
            if left.is_zero() {
                return;
            }
            let next_reading_at = tokio::time::Instant::now() + left.min(limit / READINGS).min(READING_INTERVAL_MAX);
            // Ask for a sign of life only after a quarter of the limit has passed without progress.
            if left <= limit / 4 * 3
                && self.may_be_buffered(begin.elapsed())
                && tokio::time::timeout(left, is_alive()).await == Ok(true)
            {
                self.alive_at = begin.elapsed();
            }
            tokio::time::sleep_until(next_reading_at).await;
            if let Some(bytes) = reading(connection) {
                self.note(begin.elapsed(), bytes);
            }
        }
    }

    /// Returns the time by which the limit is extended: the time until the last progress, but at most the time that the
    /// bytes would take at [`RATE_MIN`].
    pub(super) fn gained(&self) -> Duration {
        let moved = self.readings.map_or(0, |(first, last)| last.saturating_sub(first));
        self.moved_at.max(self.alive_at).min(Duration::from_secs(moved.max(self.size) / RATE_MIN))
    }

    /// Records a reading of the meter.
    fn note(&mut self, now: Duration, bytes: u64) {
        let (_, last) = self.readings.get_or_insert((bytes, bytes));
        if std::mem::replace(last, bytes) != bytes {
            self.moved_at = now;
        }
    }

    /// Returns true if the request may still be in a buffer between this client and the node.
    fn may_be_buffered(&self, now: Duration) -> bool {
        now < Duration::from_secs(self.size / BUFFERED_RATE_MIN).min(self.moved_at + BUFFERED_MAX)
    }
}

/// Waits until a connection has held unacknowledged bytes, and has delivered none for `period`.
pub(super) async fn undelivered(connection: &CaptureConnection, period: Duration) {
    loop {
        let before = reading(connection);
        tokio::time::sleep(period).await;
        if meter(connection).is_some_and(|meter| meter.has_unacknowledged() && meter.bytes() == before) {
            return;
        }
    }
}

/// Returns the number of bytes that the connection's meter has counted, if that is known.
fn reading(connection: &CaptureConnection) -> Option<u64> {
    meter(connection)?.bytes()
}

fn meter(connection: &CaptureConnection) -> Option<TrafficMeter> {
    let mut extras = Extensions::new();
    connection.connection_metadata().as_ref()?.get_extras(&mut extras);
    extras.remove::<TrafficMeter>()
}

/// The slowest transfer that counts as progress, in bytes per second. Many transfers may share one network link.
pub const RATE_MIN: u64 = 1024;

/// The slowest assumed link behind a buffer, in bytes per second, and the longest time that data may stay in the
/// buffer.
const BUFFERED_RATE_MIN: u64 = 8 * 1024;
const BUFFERED_MAX: Duration = Duration::from_mins(1);

/// Number of readings within a time limit, and the longest time between two.
const READINGS: u32 = 8;
const READING_INTERVAL_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_gains_its_time_but_a_trickle_does_not() {
        for (rate, gained) in [(100_000, 100), (100, 9), (0, 0)] {
            let mut progress = ExchangeProgress::new(200);
            (0..=100).for_each(|second| progress.note(Duration::from_secs(second), 5_000_000 + second * rate));
            assert_eq!(progress.gained().as_secs(), gained, "{rate} bytes per second");
        }
    }

    #[test]
    fn signs_of_life_count_only_for_a_large_request_and_not_for_ever() {
        assert!(!ExchangeProgress::new(2_000).may_be_buffered(Duration::ZERO));
        assert!(ExchangeProgress::new(8 << 20).may_be_buffered(BUFFERED_MAX / 2));
        assert!(!ExchangeProgress::new(8 << 20).may_be_buffered(BUFFERED_MAX));
    }
}
