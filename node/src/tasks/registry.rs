//! The handlers that an application gives to a builder, and the rules for two of them with one name.
//!
//! A `#[task]` function is named without its module, so two of them may collide by accident. Such functions are given
//! as types, with `task::<H>()`, and a collision between two of them is refused. A handler that is given as a value,
//! with `register`, may be meant as a replacement, for example in a test. In that case the last handler runs, with a
//! warning.

use std::any::{TypeId, type_name};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::Arc;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_sdk::handler::task::{RawHandler, TaskHandler, Typed};

/// The handlers of a node, by kind.
#[derive(Default)]
pub(crate) struct Registry {
    handlers: BTreeMap<String, Arc<dyn RawHandler>>,
    /// The origins of all handlers but the built-in ones, which an application may replace freely.
    origins: BTreeMap<String, HandlerOrigin>,
    /// The message for the first refused collision. The methods of a builder cannot fail, so `check` reports it later.
    collision: Option<String>,
}

/// The Rust type of a handler, and the way in which it was given.
#[derive(Clone, Copy)]
struct HandlerOrigin {
    id: TypeId,
    name: &'static str,
    source: HandlerSource,
}

/// The way in which the application has given a handler.
#[derive(Clone, Copy, PartialEq)]
enum HandlerSource {
    AsType,
    AsValue,
}

impl Registry {
    pub(crate) fn with_builtin() -> Self {
        let builtin = super::builtin::always().into_iter().map(|(kind, handler)| (kind.to_owned(), handler));
        Self { handlers: builtin.collect(), ..Self::default() }
    }

    pub(crate) fn task<H: TaskHandler + Default>(&mut self) {
        self.insert::<H>(H::NAME.to_owned(), HandlerSource::AsType, Arc::new(Typed(H::default())));
    }

    pub(crate) fn register<H: TaskHandler>(&mut self, handler: H) {
        self.insert::<H>(H::NAME.to_owned(), HandlerSource::AsValue, Arc::new(Typed(handler)));
    }

    pub(crate) fn register_raw<H: RawHandler>(&mut self, kind: String, handler: H) {
        self.insert::<H>(kind, HandlerSource::AsValue, Arc::new(handler));
    }

    /// Refuses two task functions with one name.
    pub(crate) fn check(&self) -> Result<(), Diagnostic> {
        let hint = "rename one with `#[task(name = \"…\")]`; to replace the first, give the second to `register`";
        self.collision.clone().map_or(Ok(()), |why| Err(Diagnostic::new(Code::Config, why).hint(hint)))
    }

    pub(crate) fn by_kind(&self) -> &BTreeMap<String, Arc<dyn RawHandler>> {
        &self.handlers
    }

    fn insert<H: 'static>(&mut self, kind: String, source: HandlerSource, handler: Arc<dyn RawHandler>) {
        let new = HandlerOrigin { id: TypeId::of::<H>(), name: type_name::<H>(), source };
        self.handlers.insert(kind.clone(), handler);
        let Some(old) = self.origins.insert(kind.clone(), new) else { return };
        let are_types = (old.source, source) == (HandlerSource::AsType, HandlerSource::AsType);
        // Registering the same handler again is harmless, unless it is a value that may carry different data.
        if old.id == new.id && (are_types || size_of::<H>() == 0) {
            return;
        }
        let why = format!("the kind `{kind}` has two handlers, `{}` and `{}`", old.name, new.name);
        if are_types {
            self.collision.get_or_insert(why);
        } else {
            warn(&format!("{why}; only the second one runs"));
        }
    }
}

/// Logs a warning, or prints it if the application has set up no log.
pub(crate) fn warn(text: &str) {
    if tracing::dispatcher::get_default(|log| log.is::<tracing::subscriber::NoSubscriber>()) {
        let _ = writeln!(std::io::stderr(), "warning: {text}");
    } else {
        tracing::warn!("{text}");
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::TestCluster;
    use crate::{Node, TaskCx, TaskError, TaskHandler};

    #[derive(Default)]
    struct Notify<const CHANNEL: u8>;

    impl<const CHANNEL: u8> TaskHandler for Notify<CHANNEL> {
        const NAME: &'static str = "notify";
        type Input = ();
        type Output = u8;

        async fn run(&self, _: &TaskCx, (): ()) -> Result<u8, TaskError> {
            Ok(CHANNEL)
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn two_task_functions_with_one_name_are_refused() {
        let node = Node::builder("shop").ephemeral().task::<Notify<1>>().task::<Notify<2>>();
        let cluster = TestCluster::builder().task::<Notify<1>>().task::<Notify<2>>();
        for error in [node.start().await.unwrap_err(), cluster.start().await.unwrap_err()] {
            assert!(
                ["`notify`", "Notify<1>", "Notify<2>"].iter().all(|word| error.to_string().contains(word)),
                "{error}"
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_handler_may_be_repeated_or_replaced_by_a_value() {
        let twice = TestCluster::builder().nodes(1).task::<Notify<1>>().task::<Notify<1>>();
        let cluster = twice.register(Notify::<2>).start().await.unwrap();
        assert_eq!(cluster.client(0).submit::<Notify<1>>(()).await.unwrap().result().await, Ok(2));
    }
}
