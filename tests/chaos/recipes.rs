//! The recipes of the guide for faults that no schedule injects: a wrong date, and the loss of unsynced data.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::SystemTime;

use tenure::testing::ProcessCluster;

use crate::support::{BINARY, Turn, runtime, skipped, write_script};

#[test]
#[ignore = "slow"]
fn a_wrapper_gives_one_copy_a_wrong_date() -> anyhow::Result<()> {
    if Command::new("faketime").args(["now", "true"]).status().is_err() {
        skipped("it needs the program faketime");
        return Ok(());
    }
    let (_turn, home) = (Turn::take(), tempfile::tempdir()?);
    let program = write_script(home.path(), &format!("date +%s; exec '{BINARY}' node"));
    runtime().block_on(async {
        let skewed = r#"[ "$TENURE_LABEL" = name=n2 ] && exec faketime --exclude-monotonic -f -1h "$0"; exec "$0""#;
        let cluster = ProcessCluster::builder("sh").args(["-c", skewed]).args([program]).start().await?;

        let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
        for (node, is_behind) in [false, true, false].into_iter().enumerate() {
            let date: u64 = fs::read_to_string(cluster.log_file(node))?.lines().next().unwrap_or("").parse()?;
            assert_eq!(now - date >= 3600, is_behind);
        }
        cluster.client().kv().put("the cluster", "works").await?;
        Ok(())
    })
}

#[test]
#[ignore = "slow"]
fn a_power_cut_loses_what_a_copy_has_not_synced() -> anyhow::Result<()> {
    if !nix::unistd::getuid().is_root() || !Path::new("/dev/fuse").exists() {
        skipped("it needs root and /dev/fuse");
        return Ok(());
    }
    let (_turn, disk) = (Turn::take(), tempfile::tempdir()?);
    let losefs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/faults/losefs");
    let save = format!("[ -e safe ] || {{ : >safe; sync safe .; : >lost; }}; cd /; exec '{BINARY}' node");
    let builder = ProcessCluster::builder("sh").args(["-c", &save]).nodes(1);
    runtime().block_on(async {
        let mut mount = Command::new("python3");
        mount.arg("-B").arg(losefs).arg(disk.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut mount = mount.spawn()?;
        let mut replies = BufReader::new(mount.stdout.take().expect("it is piped")).lines();
        replies.next().expect("it is mounted")?;
        let mut cluster = builder.current_dir(disk.path()).start().await?;
        // Let the service acknowledge some writes here.
        (0..cluster.nodes()).for_each(|node| cluster.kill(node));
        writeln!(mount.stdin.as_ref().expect("it is piped"), "cut")?;
        replies.next().expect("the unsynced data is lost")?;
        cluster.recover().await?;

        let found = ["safe", "lost"].map(|name| disk.path().join(name).exists());
        drop(cluster);
        mount.wait()?;
        assert_eq!(found, [true, false]);
        Ok(())
    })
}
