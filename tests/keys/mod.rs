//! Tests of keys, transactions and watches, and of the port for ZooKeeper's clients.

mod histories;
mod watches;
mod zookeeper_port;
