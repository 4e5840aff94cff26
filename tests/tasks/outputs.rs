//! Tests of outputs that are stored in files, with real processes.

use std::assert_matches;
use std::fs;
use std::io::Read as _;
use std::process::Stdio;

use tenure::{Client, Error};
use tenure_api::client::{Cluster, Request};
use tenure_api::parse;

use crate::command_line::{ask, err};
use crate::support::{Running, TestCluster, command, tenure};

async fn read(client: &Client, task: &str) -> Result<Vec<u8>, Error> {
    let (mut reader, mut whole) = (client.stdout(parse::task(task).unwrap()).await?, Vec::new());
    while let Some(part) = reader.next().await? {
        whole.extend_from_slice(&part);
    }
    Ok(whole)
}

#[test]
#[ignore = "slow"]
fn an_output_with_one_copy_survives_the_restart_of_its_node_and_goes_with_its_record() {
    let mut cluster = TestCluster::start();
    let (folder, nodes) = (cluster.processes.folder().to_owned(), cluster.processes.https());
    // No voter takes a copy, which would exceed a quarter of its disk.
    (0..3).for_each(|index| cluster.set_disk(index, 64 << 20, 64 << 20));
    let expected: Vec<u8> = (0..4_250_000_u32).flat_map(u32::to_le_bytes).collect();
    fs::write(folder.join("source"), &expected).unwrap();
    let task = cluster.submit_script(&format!("cat '{}'", folder.join("source").display()));
    let name = cluster.ended(&task).history.into_iter().rev().find_map(|event| event.label).expect("it has run");
    let holder = (0..3).find(|index| cluster.processes.label(*index) == name).unwrap();
    let file = folder.join(&name).join(format!("outputs/{task}-{}.stdout", cluster.task(&task).attempts));

    let other = Cluster::new([nodes[(holder + 1) % 3].clone()]);
    let rest =
        cluster.wait(other.send(Request::get(format!("/v1/tasks/{task}/stdout")).header("range", "bytes=7-"))).unwrap();
    assert_eq!((rest.status.as_u16(), rest.header("content-range")), (206, Some("bytes 7-16999999/17000000")));
    assert!(rest.body == expected[7..]);
    for (tag, answer) in [(rest.header("etag").unwrap(), (206, 1)), ("\"other\"", (200, expected.len()))] {
        let request = Request::get(format!("/v1/tasks/{task}/stdout")).header("range", "bytes=16999999-");
        let reply = cluster.wait(other.send(request.header("if-range", tag))).unwrap();
        assert_eq!((reply.status.as_u16(), reply.body.len()), answer);
    }
    let library = cluster.library();
    assert!(cluster.wait(read(&library, &task)).unwrap() == expected);
    let result = cluster.wait(library.task(parse::task(&task).unwrap()).result()).unwrap();
    assert!(tenure::builtin::exec::Report::parse(&result).unwrap().stdout == expected);

    // The unread pipe holds the client in its first piece, which it has from the node that dies.
    let (asked, said) = (format!("{},{}", nodes[holder], other.nodes()[0]), cluster.ledger("said"));
    let mut wait = command(&["--node", &asked, "task", "wait", &task], &folder);
    let mut wait = Running(wait.stdout(Stdio::piped()).stderr(fs::File::create(said.path()).unwrap()).spawn().unwrap());
    let (mut pipe, mut printed) = (wait.0.stdout.take().unwrap(), vec![0_u8]);
    pipe.read_exact(&mut printed).unwrap();
    cluster.processes.kill(holder);
    let absent = cluster.wait(read(&library, &task)).map(drop);
    assert_matches!(absent, Err(Error::OutputUnavailable(_)));
    let reader = std::thread::spawn(move || pipe.read_to_end(&mut printed).map(|_| printed));
    cluster.until("the client waits for the node", || said.lines().concat().contains("trying again"));
    cluster.processes.restart(holder).expect("it starts again");
    assert!(reader.join().unwrap().unwrap() == expected, "{:?}", said.lines());
    assert_eq!(wait.code(), Some(0));

    // The reader finds the damage of a large file. The node finds the damage of a small file, and does not send it.
    for (len, why) in [(expected.len(), "its file is damaged"), (100, "is missing")] {
        fs::write(&file, vec![0_u8; len]).unwrap();
        let told = ask(&cluster, &["task", "wait", &task]);
        assert!(told.status.code() == Some(1) && err(&told).contains(why), "{}", err(&told));
        assert_matches!(cluster.wait(read(&library, &task)), Err(Error::OutputLost(_)));
    }
    assert!(ask(&cluster, &["task", "purge", "--ended", "--all"]).status.success());
    cluster.until("the file has gone with its record", || !file.exists());
}

#[test]
#[ignore = "slow"]
fn a_job_shows_what_a_cancelled_command_has_printed() {
    let cluster = TestCluster::of_any_size();
    let (lines, runs) = (cluster.ledger("lines"), cluster.ledger("runs"));
    fs::write(lines.path(), format!("echo part; {}; exec sleep 600", runs.append("begun"))).unwrap();
    let input = format!("--input={}", lines.path().display());
    assert!(ask(&cluster, &["map", "--job=cut", "--detach", &input, "--", "sh", "-c"]).status.success());
    cluster.until("it has printed", || !runs.lines().is_empty());
    assert!(ask(&cluster, &["job", "cancel", "cut"]).status.success());
    cluster.until("the job has the output", || ask(&cluster, &["job", "attach", "cut"]).stdout == b"part\n");
}

#[test]
#[ignore = "slow"]
fn a_recovered_node_finds_its_earlier_outputs() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let task = cluster.submit_script("head -c 1000000 /dev/zero");
    cluster.ended(&task);
    cluster.stop(0);
    let data = format!("--data={}", cluster.processes.folder().join(cluster.processes.label(0)).display());
    let recovered = tenure(&["node", "recover", &data, "--yes"], cluster.processes.folder());
    assert!(recovered.status.success(), "{}", err(&recovered));
    cluster.processes.restart_alone(0).expect("it starts again");
    cluster.until("it is ready", || cluster.is_ready(0));
    let printed = ask(&cluster, &["task", "wait", &task]);
    assert_eq!(printed.stdout.len(), 1_000_000, "{}", err(&printed));
}
