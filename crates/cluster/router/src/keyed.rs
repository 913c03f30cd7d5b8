//! The former path of [`KeyedBucket`].

pub use crate::request::KeyedBucket;
