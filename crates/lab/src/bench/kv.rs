//! Benchmark of reads and writes of keys, sequentially and concurrently.
//!
//! Each case runs for the time `length`, with `width` operations in flight.

use std::time::Duration;

use tenure_api::diagnostic::Diagnostic;

use super::figure::Figure;
use super::load::Load;
use super::rig::Rig;

/// Measures all cases.
pub(super) async fn measure(rig: &Rig, length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::new();
    for (kind, name, widths) in CASES {
        for &width in widths {
            figures.extend(measure_case(rig, kind, name, width, length).await?);
        }
    }
    Ok(figures)
}

/// Measures only the writes, with `width` of them in flight.
pub async fn writes(rig: &Rig, width: usize, length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    measure_case(rig, KvLoad::Write, "write", width, length).await
}

async fn measure_case(
    rig: &Rig,
    kind: KvLoad,
    name: &str,
    width: usize,
    length: Duration,
) -> Result<Vec<Figure>, Diagnostic> {
    let name = format!("kv.{name}_{width}");
    let load = Load { name: &name, width, length };
    let operation = async |index: usize| {
        let (kv, key) = (rig.client.kv(), format!("bench/{index}"));
        match kind {
            KvLoad::Write => kv.put(key, VALUE).await.map(drop),
            KvLoad::ReadLinearizable => kv.get(key).await.map(drop),
            KvLoad::ReadStale => kv.get(key).stale().await.map(drop),
        }
    };
    Ok(load.run(rig, operation).await?)
}

#[derive(Clone, Copy)]
enum KvLoad {
    Write,
    ReadLinearizable,
    ReadStale,
}

/// The operation, its name, and the numbers of operations in flight.
const CASES: [(KvLoad, &str, &[usize]); 3] = [
    (KvLoad::Write, "write", &[1, 128, 512]),
    (KvLoad::ReadLinearizable, "read_lin", &[1, 128]),
    (KvLoad::ReadStale, "read_stale", &[1, 128]),
];

/// 256 bytes, like a small record.
const VALUE: &[u8] = &[b'v'; 256];
