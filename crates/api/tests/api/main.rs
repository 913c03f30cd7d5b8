//! The wire types: how they are parsed, validated, serialized and described.

mod answers;
mod limits;
mod requests;
mod schema;
