//! The beginning of a command, which outlasts its input.

use super::*;
use tenure_state::access::EXEC;

#[test]
fn only_a_done_command_keeps_the_beginning_of_its_input() {
    for (version, kind, kept) in
        [(Version::NEWEST, EXEC, Some(256)), (Version::NEWEST, "a", None), (Version::V8, EXEC, None)]
    {
        let mut world = World::with_version(version);
        let id = world.submit(TaskSpec::new(kind, format!(r#"{{"command":["{}"]}}"#, "x".repeat(1_000)).into_bytes()));
        let fence = world.assign(id, 1);
        assert!(world.details(id).input_start.is_some());
        world.finish(id, fence, done(""));
        world.reload();
        world.upgrade();
        assert_eq!(world.details(id).input_start.map(|start| start.len()), kept, "{kind} in version {version}");

        let stored =
            world.state.parts().tasks.details(&[id], TaskPart::Input, world.state.time()).remove(0).unwrap().definition;
        assert_eq!((stored.spec.payload.len(), stored.options.facts.input_start), (0, None));
    }
}
