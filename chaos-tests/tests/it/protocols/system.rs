//! System tests with a Kafka broker.

mod kafka;
