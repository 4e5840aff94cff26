//! The settings that the builders of a node and of a test cluster have in common.

use tenure_sdk::actors::DurableActor;
#[cfg(feature = "ractor-0-16")]
use tenure_sdk::actors::{plain::ActorCx, plain::ractor, sharded, singleton};
use tenure_sdk::handler::task::{RawHandler, TaskHandler};

use crate::node::builder::Builder;
use crate::testing;

/// A builder on which handlers can be registered. The builders of a node and of a test cluster both implement this
/// trait, so an application and its tests can share one function that registers all handlers.
///
/// ```
/// # use tenure::prelude::*;
/// # #[task] async fn mail() -> Result<(), TaskError> { Ok(()) }
/// fn shop<B: tenure::Register>(builder: B) -> B {
///     builder.task::<mail>().slots(8)
/// }
///
/// let node = shop(Node::builder("shop"));
/// let cluster = shop(tenure::testing::TestCluster::builder());
/// ```
pub trait Register: sealed::Sealed {
    /// Registers a task type. See [`Builder::task`].
    #[must_use]
    fn task<H: TaskHandler + Default>(self) -> Self;

    /// Registers a handler for its task type. See [`Builder::register`].
    #[must_use]
    fn register<H: TaskHandler>(self, handler: H) -> Self;

    /// Registers a handler whose input and output are raw bytes. See [`Builder::register_raw`].
    #[must_use]
    fn register_raw(self, kind: impl Into<String>, handler: impl RawHandler) -> Self;

    /// Hosts durable actors of this type. See [`Builder::actor`].
    #[must_use]
    fn actor<A: DurableActor>(self, actor: A) -> Self;

    /// Offers to run a ractor actor that exists once in the cluster. See [`Builder::singleton`].
    #[cfg(feature = "ractor-0-16")]
    #[must_use]
    fn singleton<A: ractor::Actor>(
        self,
        name: &str,
        make: impl Fn(tenure_protocol::Fence) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self;

    /// Offers to run a singleton that gets a context. See [`Builder::singleton_with`].
    #[cfg(feature = "ractor-0-16")]
    #[must_use]
    fn singleton_with<A: ractor::Actor>(
        self,
        singleton: impl Into<singleton::Singleton>,
        make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self;

    /// Hosts sharded actors of this kind. See [`Builder::sharded`].
    #[cfg(feature = "ractor-0-16")]
    #[must_use]
    fn sharded<A: ractor::Actor>(
        self,
        kind: impl Into<sharded::Sharded>,
        make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self;

    /// Sets the number of attempts that a node runs concurrently. See [`Builder::slots`].
    #[must_use]
    fn slots(self, slots: u32) -> Self;

    /// Offers an amount of a resource. See [`Builder::resource`].
    #[must_use]
    fn resource(self, name: &str, amount: u64) -> Self;
}

mod sealed {
    pub trait Sealed: Sized {}
}

/// Implements the trait by the builder's own methods, which take precedence in a call.
macro_rules! delegate {
    ($builder:ty) => {
        impl sealed::Sealed for $builder {}

        impl Register for $builder {
            fn task<H: TaskHandler + Default>(self) -> Self {
                self.task::<H>()
            }

            fn register<H: TaskHandler>(self, handler: H) -> Self {
                self.register(handler)
            }

            fn register_raw(self, kind: impl Into<String>, handler: impl RawHandler) -> Self {
                self.register_raw(kind, handler)
            }

            fn actor<A: DurableActor>(self, actor: A) -> Self {
                self.actor(actor)
            }

            #[cfg(feature = "ractor-0-16")]
            fn singleton<A: ractor::Actor>(
                self,
                name: &str,
                make: impl Fn(tenure_protocol::Fence) -> (A, A::Arguments) + Send + Sync + 'static,
            ) -> Self {
                self.singleton(name, make)
            }

            #[cfg(feature = "ractor-0-16")]
            fn singleton_with<A: ractor::Actor>(
                self,
                singleton: impl Into<singleton::Singleton>,
                make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static,
            ) -> Self {
                self.singleton_with(singleton, make)
            }

            #[cfg(feature = "ractor-0-16")]
            fn sharded<A: ractor::Actor>(
                self,
                kind: impl Into<sharded::Sharded>,
                make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static,
            ) -> Self {
                self.sharded(kind, make)
            }

            fn slots(self, slots: u32) -> Self {
                self.slots(slots)
            }

            fn resource(self, name: &str, amount: u64) -> Self {
                self.resource(name, amount)
            }
        }
    };
}

delegate!(Builder);
delegate!(testing::Builder);
delegate!(testing::NodeSettings);
