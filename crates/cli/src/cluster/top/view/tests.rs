use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{ClusterProblems, Counts, Status, TaskProgress};

use super::*;
use crate::shell::output::{Color, Format};

fn output() -> Output {
    Output::new(Format::Table, Color::Never, true, false)
}

fn task(id: &str, kind: &str, node: &str, since_ms: u64) -> Task {
    let progress = Some(TaskProgress::new(Some(0.42), "frame 42"));
    let (label, since_ms) = (Some(node.to_owned()), Some(since_ms));
    Task { id: id.into(), kind: kind.into(), label, since_ms, progress, ..Task::default() }
}

fn snapshot(node: &str, results_recorded: u64) -> ClusterSnapshot {
    let member = |label: &str, state, role, assigned| Member {
        label: label.into(),
        state: Some(state),
        role: Some(role),
        assigned: Some(assigned),
        slots: Some(4),
        ..Member::default()
    };
    let limit = |name: &str, running| Limit {
        name: name.into(),
        is_set: true,
        at_once: Some(2),
        running,
        waiting: 7,
        ..Limit::default()
    };
    let kind = |kind: &str, pending| Kind { kind: kind.into(), state: KindState::Open, pending, ..Kind::default() };
    let tasks = Counts { pending: 9, assigned: 3, results_recorded, time_ms: 100_000, ..Counts::default() };
    ClusterSnapshot {
        at: Instant::now(),
        node: node.into(),
        status: Status {
            cluster: "photos".into(),
            label: "n1".into(),
            master_label: Some("n2".into()),
            master_is_fresh: true,
            epoch: 3,
            tasks: Some(tasks),
            ..Status::default()
        },
        members: vec![
            member("n1", Presence::Alive, Part::Voter, 1),
            member("n2", Presence::Alive, Part::Master, 2),
            member("n3", Presence::Unreachable, Part::Voter, 0),
        ],
        kinds: vec![kind("idle", 0), kind("resize", 2), kind("render", 7)],
        limits: vec![limit("ceph", 2), limit("free", 1)],
        problems: ClusterProblems::default(),
        running: vec![
            task("t7", "resize", "n1", 90_000),
            task("t3", "render", "n2", 30_000),
            task("t5", "resize", "n2", 60_000),
        ],
    }
}

/// Returns the ids of the tasks in the order in which they are shown.
fn shown(view: &TopView, rows: Option<usize>) -> Vec<String> {
    let lines = view.lines(rows, &output());
    let tasks = lines.iter().skip_while(|line| !line.contains("  TASK")).skip(1);
    tasks
        .filter_map(|line| line.trim_start_matches(['>', ' ']).split(' ').next())
        .map(str::to_owned)
        .filter(|word| word.starts_with('t'))
        .collect()
}

#[test]
fn everything_is_on_one_page() {
    let mut view = TopView::new(snapshot("a:1", 0));
    view.set_age(3, Some(Duration::from_secs(200)));
    let text = view.lines(None, &output()).join("\n");
    for part in [
        "photos  master * n2  epoch 3 for 3m20s  from n1 at a:1",
        "tasks  9 waiting  3 running  0 failed or lost",
        "n2    master  o alive        2/4      #####----- 50%",
        "render  open   7        0        0",
        "ceph        2/2      0        7",
        "  t3    render  n2    1m10s     42% frame 42",
    ] {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
    for absent in ["idle", "free"] {
        assert!(!text.contains(absent), "{absent} is in\n{text}");
    }
    assert!(text.find("n3 ") < text.find("n1  "), "nodes that do not answer come first\n{text}");
}

#[test]
fn tasks_are_sorted_selected_and_scrolled_into_view() {
    let mut view = TopView::new(snapshot("a:1", 0));
    assert_eq!(shown(&view, None), ["t3", "t5", "t7"]);
    assert_eq!(view.selected(), None);
    view.press(KeyPress::Down);
    assert_eq!(view.selected(), Some("t3"));
    view.press(KeyPress::PageDown);
    assert_eq!(view.selected(), Some("t7"));
    assert_eq!(shown(&view, Some(10)), ["t5", "t7"], "a small terminal shows the selected task");
    view.press(KeyPress::Char('s'));
    assert_eq!(shown(&view, None), ["t3", "t5", "t7"], "by kind");
    view.press(KeyPress::Char('s'));
    assert_eq!(shown(&view, None), ["t7", "t3", "t5"], "by node");
    view.take(ViewUpdate::Snapshot(Box::new(snapshot("a:1", 0))));
    assert_eq!((shown(&view, None), view.selected()), (["t7", "t3", "t5"].map(str::to_owned).into(), Some("t7")));
    view.press(KeyPress::Char('s'));
    assert_eq!(shown(&view, None), ["t3", "t5", "t7"], "by time");
    view.press(KeyPress::Up);
    assert_eq!(view.selected(), Some("t5"));
    view.press(KeyPress::PageUp);
    assert_eq!(view.selected(), Some("t3"));
}

#[test]
fn the_view_says_that_another_node_answers_or_none() {
    let mut view = TopView::new(snapshot("a:1", 10));
    view.take(ViewUpdate::Unreachable(Diagnostic::new(Code::Unreachable, "no node was reached")));
    let text = |view: &TopView| view.lines(Some(40), &output()).join("\n");
    assert!(text(&view).contains("trying again: no node was reached"), "{}", text(&view));
    assert_eq!(shown(&view, Some(40)), ["t3", "t5", "t7"], "the last view stays");
    view.take(ViewUpdate::Snapshot(Box::new(snapshot("b:1", 30))));
    assert!(text(&view).contains("a:1 did not answer; b:1 answers instead"), "{}", text(&view));
    assert!(text(&view).contains(" done per second") && !text(&view).contains("trying again"), "{}", text(&view));
}

#[test]
fn an_explanation_is_shown_until_a_key_is_pressed() {
    let mut view = TopView::new(snapshot("a:1", 0));
    view.take(ViewUpdate::Explained(vec!["t3  render  running".into()]));
    assert!(view.lines(Some(24), &output()).iter().any(|line| line == "t3  render  running"));
    view.press(KeyPress::Char('s'));
    assert_eq!(shown(&view, None), ["t3", "t5", "t7"], "the key did nothing else");
}

#[test]
fn a_thousand_nodes_fit_on_a_terminal_and_a_pipe_gets_all() {
    let mut members = fleet::tests::thousand();
    for member in &mut members {
        (member.link, member.http) = (Some("127.0.0.1:1".into()), Some(Some("127.0.0.1:2".into())));
    }
    let view = TopView::new(ClusterSnapshot { members, ..snapshot("a:1", 0) });
    let lines = view.lines(Some(24), &output());
    assert!(lines[2].starts_with("nodes  667 alive  333 unreachable"), "{lines:#?}");
    assert!(lines[5].starts_with("n999 "), "the unreachable voter is first: {lines:#?}");
    assert_eq!(shown(&view, Some(24)), ["t3", "t5", "t7"]);
    assert_eq!(view.lines(None, &output()).iter().filter(|line| line.contains(" 1/4 ")).count(), 1000);
    assert_eq!(view.snapshot().addresses().count(), 16);
}
