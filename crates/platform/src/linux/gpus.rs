//! The NVIDIA devices of this machine.

use std::fs::{self, File};
use std::path::Path;

use nix::unistd::{AccessFlags, access};

/// Returns the number of devices that this process can use.
///
/// Opening an idle device can take seconds. So each device is tested with `access`, which is fast, and also respects
/// the control group of a container.
pub(super) fn count() -> usize {
    // The files of devices may exist without a driver, and without the hardware.
    if File::options().read(true).write(true).open("/dev/nvidiactl").is_err() {
        return 0;
    }
    let installed = fs::read_dir("/proc/driver/nvidia/gpus").map_or(usize::MAX, Iterator::count);
    let files = fs::read_dir("/dev").into_iter().flatten().flatten();
    let devices = files.filter(|file| file.file_name().to_str().is_some_and(is_gpu));
    devices.filter(|file| access(&file.path(), AccessFlags::R_OK | AccessFlags::W_OK).is_ok()).count().min(installed)
}

/// Returns true if [`count`] misses no GPU. It could miss the GPUs of another driver, and NVIDIA GPUs whose device
/// files do not exist yet.
pub(super) fn counts_all() -> bool {
    let exists = |path| Path::new(path).exists();
    if OTHER_DRIVERS.into_iter().any(exists) {
        return false;
    }
    // NVIDIA's driver creates the files of its devices at their first use.
    let lacks_device_files = exists("/proc/driver/nvidia") && count() == 0;
    !lacks_device_files
}

fn is_gpu(name: &str) -> bool {
    name.strip_prefix("nvidia").is_some_and(|number| number.parse::<u8>().is_ok())
}

/// The files of the drivers of AMD, WSL 2 and Jetson.
const OTHER_DRIVERS: [&str; 3] = ["/dev/kfd", "/dev/dxg", "/dev/nvmap"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbered_devices_are_gpus() {
        assert!(is_gpu("nvidia0") && is_gpu("nvidia15"));
        assert!(!["nvidia", "nvidiactl", "nvidia-uvm", "nvidia-nvswitch0"].into_iter().any(is_gpu));
    }
}
