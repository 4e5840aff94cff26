//! The settings of a test cluster, and of its single nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tenure_protocol::Profile;
use tenure_sdk::actors::host::Hosted;
use tenure_sdk::actors::{DurableActor, durable};
#[cfg(feature = "ractor-0-16")]
use tenure_sdk::actors::{plain::ActorCx, plain::ractor, sharded, singleton};
use tenure_sdk::client::Client;
use tenure_sdk::error::StartError;
use tenure_sdk::handler::task::{RawHandler, TaskHandler};
use tenure_state::Resources;

use super::TestCluster;
use crate::tasks::registry::Registry;

/// The settings of a [`TestCluster`]. They apply to every node, except for those in [`Builder::node`].
///
/// ```no_run
/// # use tenure::prelude::*;
/// # use tenure::testing::TestCluster;
/// # #[task] async fn mail() -> Result<(), TaskError> { Ok(()) }
/// # #[task] async fn render() -> Result<(), TaskError> { Ok(()) }
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = TestCluster::builder()
///     .nodes(5)
///     .task::<mail>()
///     .node(4, |node| node.label("gpu", "yes").task::<render>())
///     .start()
///     .await?;
/// # Ok(()) }
/// ```
#[must_use = "a cluster starts with `start()`"]
pub struct Builder {
    pub(super) nodes: usize,
    pub(super) profile: Profile,
    pub(super) common: NodeSettings,
    /// The functions that adjust the settings of single nodes, each with the number of its node.
    pub(super) changes: Vec<(usize, SettingsChange)>,
    pub(super) fails_on_panic: bool,
}

/// The settings of one node of a [`TestCluster`], in addition to the settings of all nodes. A task type or an actor
/// that is registered here replaces the one with the same name that all nodes have.
#[must_use = "the closure that gets these settings returns them"]
pub struct NodeSettings {
    pub(super) slots: u32,
    pub(super) resources: Resources,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) handlers: Registry,
    pub(super) hosted: Vec<Hosted>,
    pub(super) applications: Vec<Application>,
}

/// A running node of a [`TestCluster`], as its [application code](Builder::application) sees it.
#[derive(Clone, Debug)]
pub struct TestNode {
    pub(super) index: usize,
    pub(super) client: Client,
}

type SettingsChange = Box<dyn FnOnce(NodeSettings) -> NodeSettings + Send + Sync>;

type Application = Arc<dyn Fn(TestNode) -> BoxFuture<'static, ()> + Send + Sync>;

impl TestCluster {
    /// Returns the settings of a cluster. The defaults are three nodes with four slots each, and the timers of
    /// `Profile::DEV`.
    pub fn builder() -> Builder {
        let (resources, labels, handlers, hosted, applications) = Default::default();
        let common = NodeSettings { slots: 4, resources, labels, handlers, hosted, applications };
        Builder { nodes: 3, profile: Profile::DEV, common, changes: Vec::new(), fails_on_panic: false }
    }
}

impl Builder {
    /// Sets the number of nodes. The default is three.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Sets the timing profile. The default is `Profile::DEV`.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// Gives the node with this number settings of its own.
    pub fn node(
        mut self,
        index: usize,
        change: impl FnOnce(NodeSettings) -> NodeSettings + Send + Sync + 'static,
    ) -> Self {
        self.changes.push((index, Box::new(change)));
        self
    }

    /// Fails the test if code on a node panics, even in a spawned task or in a task handler. By default, such a panic
    /// is only printed. The test fails when the cluster is dropped.
    pub fn fail_on_panic(mut self) -> Self {
        self.fails_on_panic = true;
        self
    }

    /// Starts the nodes, and waits until the cluster is ready for all features.
    ///
    /// # Errors
    ///
    /// [`StartError`] if a node did not start. Nothing is left running.
    pub async fn start(self) -> Result<TestCluster, StartError> {
        TestCluster::start(self).await
    }

    fn settings(&mut self) -> &mut NodeSettings {
        &mut self.common
    }
}

impl NodeSettings {
    /// Returns settings with the same values, but without handlers and other code.
    pub(super) fn without_code(&self) -> Self {
        let (handlers, hosted, applications) = Default::default();
        let (slots, resources, labels) = (self.slots, self.resources.clone(), self.labels.clone());
        Self { slots, resources, labels, handlers, hosted, applications }
    }

    pub(super) fn check(&self) -> Result<(), StartError> {
        self.handlers.check().and_then(|()| Hosted::check(&self.hosted)).map_err(StartError::new)
    }

    fn settings(&mut self) -> &mut Self {
        self
    }
}

impl TestNode {
    /// Returns the number of the node.
    #[must_use]
    pub fn index(&self) -> usize {
        self.index
    }

    /// Returns a client that sends its calls through the node.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client.clone()
    }
}

/// Defines the methods that set up all nodes or one node.
macro_rules! node_methods {
    ($($builder:ty),*) => {$(
        impl $builder {
            /// Sets the number of attempts that one node runs concurrently. The default is four.
            pub fn slots(mut self, slots: u32) -> Self {
                self.settings().slots = slots;
                self
            }

            /// Offers an amount of `cpus`, `memory` in bytes, `gpus`, or a custom resource. The nodes do not detect any
            /// hardware, so a test behaves the same on all machines. Their GPUs are numbered from 0, and need not
            /// exist.
            pub fn resource(mut self, name: &str, amount: u64) -> Self {
                self.settings().resources.set(name, amount);
                self
            }

            /// Registers a task type. `H` is the name of a function with [`#[task]`](macro@crate::task).
            ///
            /// The start fails if two different functions have the same name, such as `mail::send` and `sms::send`.
            pub fn task<H: TaskHandler + Default>(mut self) -> Self {
                self.settings().handlers.task::<H>();
                self
            }

            /// Registers a handler. An earlier handler for the same task type is replaced, with a warning.
            pub fn register<H: TaskHandler>(mut self, handler: H) -> Self {
                self.settings().handlers.register(handler);
                self
            }

            /// Registers a handler for the task type `kind`. Its input and output are raw bytes.
            pub fn register_raw(mut self, kind: impl Into<String>, handler: impl RawHandler) -> Self {
                self.settings().handlers.register_raw(kind.into(), handler);
                self
            }

            /// Hosts durable actors of this type.
            pub fn actor<A: DurableActor>(mut self, actor: A) -> Self {
                self.settings().hosted.push(durable(actor));
                self
            }

            /// Offers to run this [singleton](crate::Builder::singleton).
            #[cfg(feature = "ractor-0-16")]
            pub fn singleton<A: ractor::Actor>(
                mut self,
                name: &str,
                make: impl Fn(tenure_protocol::Fence) -> (A, A::Arguments) + Send + Sync + 'static,
            ) -> Self {
                self.settings().hosted.push(singleton::hosted(name.into(), move |cx| make(cx.fence())));
                self
            }

            /// Offers to run this [singleton](crate::Builder::singleton_with).
            #[cfg(feature = "ractor-0-16")]
            pub fn singleton_with<A: ractor::Actor>(
                mut self,
                singleton: impl Into<singleton::Singleton>,
                make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static,
            ) -> Self {
                self.settings().hosted.push(singleton::hosted(singleton.into(), make));
                self
            }

            /// Hosts these [sharded actors](crate::Builder::sharded).
            #[cfg(feature = "ractor-0-16")]
            pub fn sharded<A: ractor::Actor>(
                mut self,
                kind: impl Into<sharded::Sharded>,
                make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static,
            ) -> Self {
                self.settings().hosted.push(sharded::hosted(kind.into(), make));
                self
            }

            /// Adds a label, which tasks can require.
            pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
                self.settings().labels.insert(key.into(), value.into());
                self
            }

            /// Runs application code on the node, from each of its starts on. The code, and all Tokio tasks that it
            /// spawns, stand still while the node is paused, and are dropped when it is killed or has shut down. If the
            /// code panics, the test fails when the cluster is dropped.
            pub fn application<F>(mut self, main: impl Fn(TestNode) -> F + Send + Sync + 'static) -> Self
            where
                F: Future<Output = ()> + Send + 'static,
            {
                self.settings().applications.push(Arc::new(move |node| Box::pin(main(node))));
                self
            }
        }
    )*};
}

node_methods!(Builder, NodeSettings);
