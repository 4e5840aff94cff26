//! The end of the linked children of an actor.
//!
//! When an actor ends, ractor kills its children, except those that are draining or stopping. These would keep working
//! beside the next instance.

use ractor::ActorCell;

/// Kills an actor and all its descendants.
pub(in crate::actors) fn kill(actor: &ActorCell) {
    // A killed actor forgets its children.
    let children = actor.get_children();
    actor.kill();
    kill_all(children);
}

/// Kills the descendants of an actor when it is dropped, which also happens if a callback of the actor is interrupted.
pub(super) struct KillDescendantsOnDrop(pub(super) Option<ActorCell>);

impl Drop for KillDescendantsOnDrop {
    fn drop(&mut self) {
        self.0.iter().for_each(|actor| kill_all(actor.get_children()));
    }
}

fn kill_all(mut actors: Vec<ActorCell>) {
    while let Some(actor) = actors.pop() {
        actors.extend(actor.get_children());
        actor.kill();
    }
}
