//! Frames of a zoom into the Mandelbrot set, which the demo draws one by one.
//!
//! A frame takes between a few hundredths of a second and about one second, depending on how much of it lies inside
//! the set. This is uneven on purpose, so that tasks must be dispatched as workers become free.
//!
//! # Invariants
//!
//! * A frame is the same on every machine, bit for bit. It is computed with plain `f64` additions, multiplications
//!   and divisions in a fixed order, without fused operations and without a mathematics library. So the source can
//!   contain its SHA-256.

use sha2::{Digest, Sha256};

/// One drawn frame: a palette index per pixel, row by row. Index zero is the set itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenderedFrame {
    pixels: Vec<u8>,
}

impl RenderedFrame {
    /// Draws frame `number` of [`FRAMES`]. Returns `None` if there is no such frame. It takes at most about a second,
    /// so there is no way to cancel it.
    #[must_use]
    pub fn draw(number: u32) -> Option<Self> {
        if number >= FRAMES {
            return None;
        }
        let pixel_size = width_of(number) / WIDTH as f64;
        let (left, top) = (CENTRE.0 - pixel_size * (WIDTH / 2) as f64, CENTRE.1 + pixel_size * (HEIGHT / 2) as f64);
        let mut pixels = Vec::with_capacity(WIDTH * HEIGHT);
        for row in 0..HEIGHT {
            let y = top - pixel_size * row as f64;
            pixels.extend((0..WIDTH).map(|column| shade(left + pixel_size * column as f64, y)));
        }
        Some(Self { pixels })
    }

    /// Creates a frame from the pixels of a picture file. Returns `None` if their number is wrong.
    #[must_use]
    pub fn from_pixels(pixels: Vec<u8>) -> Option<Self> {
        (pixels.len() == WIDTH * HEIGHT).then_some(Self { pixels })
    }

    /// Returns the palette indexes, row by row.
    #[must_use]
    pub fn pixels(&self) -> &[u8] {
        &self.pixels
    }

    /// Returns the SHA-256 of the pixels, in hexadecimal.
    #[must_use]
    pub fn sha256(&self) -> String {
        Sha256::digest(&self.pixels).iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

/// Returns the checksums of all frames, in order, from the file in the source.
pub fn golden() -> impl Iterator<Item = &'static str> {
    include_str!("golden.sha256").lines().filter_map(|line| line.split_whitespace().next())
}

/// Returns the width of the part of the plane that a frame shows.
fn width_of(number: u32) -> f64 {
    (0..number).fold(WIDTH_FIRST, |width, _| width * SHRINK)
}

/// Returns the palette index of a point: zero if the point does not escape, otherwise a smooth function of the steps
/// until it does.
fn shade(x: f64, y: f64) -> u8 {
    let (mut re, mut im) = (0.0f64, 0.0f64);
    for count in 0..ITERATIONS {
        let (re2, im2) = (re * re, im * im);
        if re2 + im2 > ESCAPE {
            return tint(count, re2 + im2);
        }
        im = 2.0 * re * im + y;
        re = re2 - im2 + x;
    }
    0
}

/// Returns the palette index for an escape count. The count gets a fraction that depends on the length of the last
/// step. So neighbouring pixels differ by little, and no bands are visible. `size` is |z|^2 after that step.
fn tint(count: u32, size: f64) -> u8 {
    // |z|^2 has just passed 2^16: the logarithm of its logarithm grows by one with every further step.
    let fraction = log2(log2(size) / 16.0);
    // Near the set, the counts of neighbouring pixels differ a lot. The square root reduces these differences.
    let palette_position = (f64::from(count) + 1.0 - fraction).sqrt() * 24.0;
    // The cast cuts off the fraction. The index runs from 1 to 255, and then starts again.
    1 + (palette_position as u64 % 255) as u8
}

/// Returns the binary logarithm with an error of about one hundredth, the same on every machine. It is computed from
/// the bits of the exponent and a parabola for the rest.
fn log2(value: f64) -> f64 {
    let bits = value.to_bits();
    let exponent = ((bits >> 52) & 0x7ff) as f64 - 1023.0;
    let mantissa = f64::from_bits((bits & ((1 << 52) - 1)) | (1023 << 52));
    exponent + (2.0 - mantissa / 3.0) * mantissa - 5.0 / 3.0
}

/// Number of frames in the zoom.
pub const FRAMES: u32 = 48;

/// Pixels per row.
pub const WIDTH: usize = 640;

/// Rows.
pub const HEIGHT: usize = 360;

/// The point to which the zoom leads: a valley of the set with spirals at every depth.
const CENTRE: (f64, f64) = (-0.743_643_887_037_158_7, 0.131_825_904_205_311_97);

/// The width of the part of the plane that the first frame shows.
const WIDTH_FIRST: f64 = 3.6;

/// The factor by which the shown part of the plane narrows from one frame to the next.
const SHRINK: f64 = 0.8;

const ITERATIONS: u32 = 2000;

/// The square of the radius beyond which a point has escaped. It is large, so that the fraction is smooth.
const ESCAPE: f64 = 65536.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_has_the_sum_that_was_shipped() {
        // Only frames that are drawn quickly. The demo itself checks all of them.
        let golden: Vec<_> = golden().collect();
        assert_eq!(golden.len(), FRAMES as usize);
        for number in [0, 20, 47] {
            let frame = RenderedFrame::draw(number).expect("there is such a frame");
            assert_eq!(frame.sha256(), golden[number as usize], "frame {number}");
        }
    }

    #[test]
    fn there_is_no_frame_beyond_the_last() {
        assert_eq!(RenderedFrame::draw(FRAMES), None);
    }

    #[test]
    fn the_logarithm_is_good_enough_to_hide_bands() {
        for value in [1.0, 1.5, 2.0, 3.0, 17.0, 65536.0] {
            assert!((log2(value) - value.log2()).abs() < 0.011, "{value}");
        }
    }

    /// Prints the list to ship: `cargo test -p tenure-render print_the_golden_sums -- --ignored --nocapture`.
    #[test]
    #[ignore = "writes nothing, takes as long as the demo"]
    fn print_the_golden_sums() {
        for number in 0..FRAMES {
            let started = std::time::Instant::now();
            let frame = RenderedFrame::draw(number).expect("there is such a frame");
            eprintln!("{number} {:?}", started.elapsed());
            println!("{}  frame-{number:02}", frame.sha256());
        }
    }
}
