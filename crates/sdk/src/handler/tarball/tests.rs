use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tar::{EntryType, Header};
use tempfile::tempdir;

use super::{Label, PackList, Staging, Unpacked, Unpacker, modified_ns, set_modified};

fn write(root: &Path, name: &str, content: &str, mode: u32) {
    let path = root.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, content).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn pack(directory: &Path) -> Vec<u8> {
    pack_as(PackList::new(1 << 20), directory, "")
}

fn pack_as(mut listing: PackList, root: &Path, name: &str) -> Vec<u8> {
    let mut archive = Vec::new();
    listing.add(&root.join(name), Path::new(name)).unwrap();
    listing.write(&mut archive).unwrap();
    archive
}

/// Unpacks archives as a node does.
fn unpack(archives: &[&[u8]], root: &Path) -> io::Result<Arc<Unpacked>> {
    let mut unpacker = Unpacker::new(root, &[])?;
    archives.iter().try_for_each(|archive| unpacker.add(*archive, Label::default()))?;
    unpacker.finish().map(Arc::new)
}

/// Unpacks an archive as a client does.
fn deliver(archive: impl Read, root: &Path) -> io::Result<()> {
    let staging = Staging::fill(archive, root)?;
    staging.commit(&Vec::from_iter(staging.files()), |_| Ok(())).map(drop)
}

fn time_of(root: &Path, name: &str) -> u64 {
    modified_ns(&fs::metadata(root.join(name)).unwrap())
}

/// Returns an archive with any names, which the crate `tar` would refuse to write.
fn forged(entries: &[(&str, EntryType)]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, kind) in entries {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(*kind);
        header.set_link_name("..").unwrap();
        header.set_mode(0o4644);
        header.set_size(3);
        header.set_cksum();
        archive.append(&header, &b"new"[..]).unwrap();
    }
    archive.into_inner().unwrap()
}

fn names_in(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()));
    names.sort();
    names
}

#[test]
fn files_arrive_with_their_modes_and_links_as_their_targets() {
    let (from, to) = (tempdir().unwrap(), tempdir().unwrap());
    let long = format!("{0}/{0}/café", "d".repeat(120));
    write(from.path(), "run.sh", "echo", 0o750);
    write(from.path(), &long, "deep", 0o444);
    fs::create_dir(from.path().join("empty")).unwrap();
    symlink("run.sh", from.path().join("link")).unwrap();
    symlink("nowhere", from.path().join("dangling")).unwrap();
    let archive = pack(from.path());
    let names = Vec::from_iter(unpack(&[&archive], to.path()).unwrap().files.keys().cloned());
    assert_eq!(names, [&long, "link", "run.sh"].map(PathBuf::from));
    let mode = |name: &str| fs::symlink_metadata(to.path().join(name)).unwrap().permissions().mode();
    assert_eq!([mode("run.sh"), mode("link"), mode(&long)], [0o100_750, 0o100_750, 0o100_444]);
    assert!(pack(to.path()) == archive, "the copy has other times, and the same archive");
}

#[test]
fn a_listing_refuses_a_loop_and_a_file_beyond_its_limit_without_reading_it() {
    let from = tempdir().unwrap();
    fs::File::create(from.path().join("huge")).unwrap().set_len(1 << 36).unwrap();
    let error = PackList::new(1 << 30).add(from.path(), Path::new("data")).unwrap_err();
    assert_eq!((error.kind(), &*error.to_string()), (ErrorKind::FileTooLarge, "the size exceeds the limit of 1GiB"));
    symlink(".", from.path().join("again")).unwrap();
    let error = PackList::new(u64::MAX).add(from.path(), Path::new("data")).unwrap_err();
    assert_eq!(error.to_string(), "`data/again`: it is a link to a directory that contains it");
}

#[test]
fn a_path_is_packed_as_it_was_listed_unless_a_file_has_shrunk() {
    let from = tempdir().unwrap();
    let list = || {
        let mut listing = PackList::new(100).with_times();
        listing.add(from.path(), Path::new("logs")).unwrap();
        listing
    };
    let archive_of = |listing: &PackList| {
        let mut archive = Vec::new();
        listing.write(&mut archive).map(|()| archive)
    };
    write(from.path(), "a", "old", 0o644);
    let first = list();
    let archive = archive_of(&first).unwrap();
    write(from.path(), "a", "old and new", 0o644);
    write(from.path(), "b", "added", 0o644);
    let mut second = list();
    second.restore(&first.listed());
    assert!(archive_of(&first).unwrap() == archive && archive_of(&second).unwrap() == archive);
    write(from.path(), "a", "", 0o644);
    assert_eq!(archive_of(&first).unwrap_err().to_string(), "`logs/a`: it has shrunk while it was read");
}

#[test]
fn no_name_or_link_leads_outside_and_a_refused_archive_replaces_nothing() {
    let outer = tempdir().unwrap();
    let root = outer.path().join("root");
    write(&root, "kept", "old", 0o644);
    symlink("..", root.join("up")).unwrap();
    let absolute = outer.path().join("x").into_os_string().into_string().unwrap();
    for bad in [
        ("../x", EntryType::Regular),
        (&absolute, EntryType::Regular),
        ("up/x", EntryType::Regular),
        ("up/x", EntryType::Directory),
        ("kept/x", EntryType::Regular),
        (".", EntryType::Regular),
        ("x", EntryType::Symlink),
        ("x", EntryType::Link),
        ("x", EntryType::Fifo),
    ] {
        let archive = forged(&[("kept", EntryType::Regular), bad]);
        assert!(deliver(&archive[..], &root).is_err(), "{bad:?}");
        assert_eq!((names_in(outer.path()), names_in(&root)), (vec!["root".into()], vec!["kept".into(), "up".into()]));
        assert_eq!(fs::read_to_string(root.join("kept")).unwrap(), "old");
    }
}

#[test]
fn a_link_is_replaced_and_no_file_gets_setuid() {
    let outer = tempdir().unwrap();
    let root = outer.path().join("root");
    write(outer.path(), "victim", "old", 0o644);
    fs::create_dir(&root).and_then(|()| symlink("../victim", root.join("a"))).unwrap();
    deliver(&forged(&[("a", EntryType::Regular)])[..], &root).unwrap();
    assert_eq!(fs::read_to_string(outer.path().join("victim")).unwrap(), "old");
    assert_eq!(fs::symlink_metadata(root.join("a")).unwrap().permissions().mode() & !0o066, 0o100_600);
}

#[test]
fn a_sparse_file_of_the_pax_format_is_refused() {
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_pax_extensions([("GNU.sparse.major", &b"1"[..])]).unwrap();
    let mut header = Header::new_ustar();
    header.set_entry_type(EntryType::Regular);
    header.set_mode(0o644);
    header.set_size(0);
    archive.append_data(&mut header, "f", io::empty()).unwrap();
    let error = unpack(&[&archive.into_inner().unwrap()], tempdir().unwrap().path()).unwrap_err();
    assert!(error.to_string().contains("sparse file"), "{error}");
}

#[test]
fn an_endless_name_is_refused() {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::GNULongName);
    header.set_size(1 << 32);
    header.set_cksum();
    let archive = Read::chain(&header.as_bytes()[..], io::repeat(b'a'));
    let error = deliver(archive, tempdir().unwrap().path()).unwrap_err();
    assert_eq!(error.to_string(), "a header of the archive is too long");
}

#[test]
fn a_damaged_archive_leaves_no_draft_and_nothing_outside() {
    let (from, mut random) = (tempdir().unwrap(), StdRng::seed_from_u64(1));
    write(from.path(), "a/b", &"x".repeat(700), 0o755);
    write(from.path(), "c", "y", 0o644);
    let whole = pack(from.path());
    for _ in 0..200 {
        let (outer, mut archive) = (tempdir().unwrap(), whole.clone());
        let root = outer.path().join("root");
        fs::create_dir(&root).unwrap();
        archive[random.random_range(0..whole.len())] = random.random();
        archive.truncate(random.random_range(0..2 * whole.len()));
        if deliver(&archive[..], &root).is_err() {
            assert!(names_in(&root).iter().all(|name| name == "a" && names_in(&root.join(name)).is_empty()));
        }
        assert_eq!(names_in(outer.path()), ["root"]);
    }
}

#[test]
fn the_plain_archive_has_the_bytes_by_which_stored_jobs_know_their_files() {
    let (from, long) = (tempdir().unwrap(), "f".repeat(150));
    let mut released = tar::Builder::new(Vec::new());
    for (name, content) in [("a", "x".repeat(513)), ("b", String::new()), (&long, "y".repeat(512))] {
        write(from.path(), name, &content, 0o640);
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Regular);
        header.set_size(content.len() as u64);
        header.set_mode(0o640);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(946_684_800);
        released.append_data(&mut header, name, content.as_bytes()).unwrap();
    }
    let (mut listing, mut timed, mut plain) = (PackList::new(1 << 20).with_times(), Vec::new(), Vec::new());
    listing.add(from.path(), Path::new("")).unwrap();
    listing.write_both(&mut timed, &mut plain).unwrap();
    assert!(plain == released.into_inner().unwrap() && timed != plain && timed.len() == plain.len());
}

#[test]
fn sent_times_are_kept_and_those_of_a_fast_clock_keep_their_order() {
    let (from, to) = (tempdir().unwrap(), tempdir().unwrap());
    let (past, future) = (1_600_000_000_000_000_000, time_of(from.path(), "") + 3_600_000_000_000);
    for (name, time) in [("a", future + 1_000_000_000), ("b", future), ("c", past)] {
        write(from.path(), name, "", 0o644);
        set_modified(&from.path().join(name), time).unwrap();
    }
    unpack(&[&pack_as(PackList::new(100).with_times(), from.path(), "")], to.path()).unwrap();
    write(to.path(), "written", "", 0o644);
    let times = ["c", "b", "a", "written"].map(|name| time_of(to.path(), name));
    assert!(times[0] == past && times.is_sorted_by(|a, b| a < b), "{times:?}");
}

#[test]
fn a_replacement_leaves_nothing_of_its_name_and_spares_other_names() {
    let [old, new] = [(); 2].map(|()| tempdir().unwrap());
    ["src/gone", "src/kept", "src2", "tool"].iter().for_each(|name| write(old.path(), name, "old", 0o444));
    ["src/kept", "extra"].iter().for_each(|name| write(new.path(), name, "new", 0o644));
    let (all, tool) = (pack(old.path()), pack_as(PackList::new(100), old.path(), "tool"));
    for (name, top, below, unmatched_replacements) in [
        ("src", &["src", "src2", "tool"][..], &["kept"][..], 0),
        ("", &["extra", "src", "tool"], &["kept"], 0),
        ("extra", &["extra", "src", "src2", "tool"], &["gone", "kept"], 1),
    ] {
        let (to, next) = (tempdir().unwrap(), pack_as(PackList::new(100).replacing(Path::new(name)), new.path(), name));
        assert_eq!(
            unpack(&[&all, &tool, &next], to.path()).unwrap().unmatched_replacements.len(),
            unmatched_replacements
        );
        assert_eq!(names_in(to.path()), top);
        assert_eq!(names_in(&to.path().join("src")), below);
    }
}

#[test]
fn the_global_header_of_git_and_a_long_name_that_is_not_utf8_are_accepted() {
    let [from, to] = [(); 2].map(|()| tempdir().unwrap());
    let name = [&b"\xdc"[..], &[b'b'; 120]].concat();
    fs::write(from.path().join(OsStr::from_bytes(&name)), "x").unwrap();
    let git = forged(&[("pax_global_header", EntryType::XGlobalHeader), ("a", EntryType::Regular)]);
    let unpacked = unpack(&[&git, &pack(from.path())], to.path()).unwrap();
    assert_eq!(Vec::from_iter(unpacked.files.keys()), [Path::new("a"), Path::new(OsStr::from_bytes(&name))]);
}

#[test]
fn a_returned_file_has_the_local_mode_unless_the_command_has_closed_it() {
    for (umask, kept_private) in [(0o022, true), (0o077, false)] {
        let [from, to] = [(); 2].map(|()| tempdir().unwrap());
        fs::set_permissions(from.path(), Permissions::from_mode(0o777 & !umask)).unwrap();
        let listing = PackList::new(100).returned_from(unpack(&[], from.path()).unwrap());
        for (name, mode) in [("new", 0o666), ("replaced", 0o666), ("script", 0o777), ("key", 0o600)] {
            write(from.path(), name, "", mode & !umask);
        }
        ["replaced", "script", "key"].iter().for_each(|name| write(to.path(), name, "", 0o640));
        fs::write(to.path().join("local"), "").unwrap();
        deliver(&pack_as(listing, from.path(), "")[..], to.path()).unwrap();
        let mode = |name: &str| fs::metadata(to.path().join(name)).unwrap().permissions().mode() & 0o777;
        let expected = [mode("local"), 0o640, 0o750, if kept_private { 0o600 } else { 0o640 }];
        assert_eq!(["new", "replaced", "script", "key"].map(mode), expected);
    }
}

#[test]
fn a_staging_directory_is_never_sent_and_is_removed_only_when_it_is_abandoned() {
    let root = tempdir().unwrap();
    let _staging = Staging::fill(&forged(&[("a", EntryType::Regular)])[..], root.path()).unwrap();
    let in_use = names_in(root.path());
    ["lock", "0"].iter().for_each(|name| write(&root.path().join(".tenure-staging-killed"), name, "", 0o644));
    assert_eq!(pack(root.path()), [0; 1024]);
    Staging::remove_abandoned(root.path());
    assert_eq!(names_in(root.path()), in_use);
}

#[test]
fn a_fingerprint_shows_a_change_and_trusts_no_recent_time() {
    let (from, before) = (tempdir().unwrap(), SystemTime::now());
    let fingerprint = |now: SystemTime| {
        let mut listing = PackList::new(100);
        listing.add(from.path(), Path::new("")).unwrap();
        listing.fingerprint(now)
    };
    write(from.path(), "a", "old", 0o644);
    let (later, old) = (before + Duration::from_hours(1), fingerprint(before + Duration::from_hours(1)));
    assert!(fingerprint(before).is_none() && old.is_some() && fingerprint(later) == old);
    write(from.path(), "a", "newer", 0o644);
    assert_ne!(fingerprint(later), old);
}

#[test]
fn no_returned_file_or_directory_is_more_open_than_the_command_has_made_it() {
    for has_notes in [true, false] {
        let [from, to] = [(); 2].map(|()| tempdir().unwrap());
        fs::set_permissions(from.path(), Permissions::from_mode(0o755)).unwrap();
        let unpacked = unpack(&[], from.path()).unwrap();
        let listing = if has_notes { PackList::new(100).returned_from(unpacked) } else { PackList::new(100) };
        for name in ["closed/key", "team/key", "file", "script"] {
            write(from.path(), name, "", 0o644);
        }
        let modes = [("closed", 0o700), ("team", 0o750), ("file", 0o640), ("script", 0o744)];
        for (name, mode) in modes {
            fs::set_permissions(from.path().join(name), Permissions::from_mode(mode)).unwrap();
        }
        fs::create_dir(to.path().join("local")).unwrap();
        deliver(&pack_as(listing, from.path(), "")[..], to.path()).unwrap();
        let mode_of = |name: &str| fs::metadata(to.path().join(name)).unwrap().permissions().mode() & 0o777;
        for (name, mode) in modes {
            assert_eq!(mode_of(name), mode & mode_of("local"), "{name}");
        }
    }
}

#[test]
fn a_link_that_leads_outside_is_accepted_if_nothing_is_written_there() {
    let [from, to, outside] = [(); 3].map(|()| tempdir().unwrap());
    fs::create_dir_all(from.path().join("data/part")).unwrap();
    write(from.path(), "out", "result", 0o644);
    fs::create_dir(outside.path().join("part")).unwrap();
    symlink(outside.path(), to.path().join("data")).unwrap();
    deliver(&pack(from.path())[..], to.path()).unwrap();
    assert_eq!(names_in(to.path()), ["data", "out"]);
}

#[test]
fn a_directory_keeps_its_time_in_both_directions() {
    let [client, node] = [(); 2].map(|()| tempdir().unwrap());
    let past = 1_600_000_000_000_000_000;
    for name in ["built", "kept"] {
        write(client.path(), &format!("{name}/f"), "", 0o644);
        set_modified(&client.path().join(name), past).unwrap();
    }
    let unpacked = unpack(&[&pack_as(PackList::new(100).with_times(), client.path(), "")], node.path()).unwrap();
    assert_eq!(["built", "kept"].map(|name| time_of(node.path(), name)), [past; 2]);

    write(node.path(), "report", "", 0o644);
    set_modified(&node.path().join("built"), unpacked.created_ns).unwrap();
    set_modified(&node.path().join("report"), unpacked.created_ns + 4_000_000_000).unwrap();
    deliver(&pack_as(PackList::new(100).returned_from(unpacked), node.path(), "")[..], client.path()).unwrap();
    let times = ["kept", "built", "report"].map(|name| time_of(client.path(), name));
    assert!(times[0] == past && times.is_sorted_by(|a, b| a < b), "{times:?}");
}

#[test]
fn a_returned_archive_tells_which_files_have_changed_since_they_were_sent() {
    let [client, node] = [(); 2].map(|()| tempdir().unwrap());
    let (sent, far_ahead) = (1_600_000_000_000_000_000, time_of(client.path(), "") + 86_400_000_000_000);
    let date = |name: &str, time: u64| {
        write(client.path(), name, "", 0o644);
        set_modified(&client.path().join(name), time).unwrap();
    };
    date("edited", sent - 1_000_000_000);
    date("kept", sent);
    date("ahead", far_ahead);
    let mut unpacker = Unpacker::new(node.path(), &[]).unwrap();
    let label = Label { name: Some(Path::new(".")), ..Label::default() };
    unpacker.add(&pack_as(PackList::new(100).with_times(), client.path(), "")[..], label).unwrap();
    let archive = pack_as(PackList::new(100).returned_from(Arc::new(unpacker.finish().unwrap())), node.path(), "kept");
    assert_eq!(tar::Archive::new(&archive[..]).entries().unwrap().map(Result::unwrap).count(), 1);

    date("edited", sent - 2_000_000_000);
    date("added/file", sent - 4_000_000_000);
    let staging = Staging::fill(&archive[..], client.path()).unwrap();
    assert_eq!(staging.sent_trees()[0].edited_files(client.path()).unwrap(), [PathBuf::from("edited")]);
}

#[test]
fn a_file_outside_the_directory_gets_no_backup() {
    let [root, outside] = [(); 2].map(|()| tempdir().unwrap());
    write(outside.path(), "a", "private", 0o644);
    symlink(outside.path(), root.path().join("d")).unwrap();
    let staging = Staging::fill(&forged(&[("d/a", EntryType::Regular)])[..], root.path()).unwrap();
    assert_eq!(staging.back_up(&staging.files()[0]).unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert!(!root.path().join(".tenure-replaced").exists());
}

#[test]
fn a_backup_replaces_no_earlier_one_and_is_never_sent() {
    let root = tempdir().unwrap();
    let backups = ["first", "second"].map(|content| {
        write(root.path(), "d/a", content, 0o644);
        let staging = Staging::fill(&forged(&[("d/a", EntryType::Regular)])[..], root.path()).unwrap();
        let backup = staging.back_up(&staging.files()[0]).unwrap();
        staging.commit(&[&staging.files()[0]], |_| Ok(())).unwrap();
        backup
    });
    assert_eq!(backups.map(|name| fs::read_to_string(root.path().join(name)).unwrap()), ["first", "second"]);
    fs::remove_dir_all(root.path().join("d")).unwrap();
    assert_eq!(pack(root.path()), [0; 1024]);
}
