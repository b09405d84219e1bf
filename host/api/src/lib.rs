//! Serves a node's HTTP listeners: the public one, the admin one for the node's operator, and the one for applications.
//!
//! `eigenshift-node` starts them.
//!
//! # Layout
//! - [`public`]: joining, responses, status, tasks, certificates, evidence and metrics; [`health`]: health checks.
//! - `page`: the status page at `/`.
//! - [`admin`]: creating tasks, rotating the leader or aggregator, and managing plugin bundles; only on loopback, with a token.
//! - [`hosting`]: the admin routes that add, pause, resume and remove AVSs and show their logs.
//! - [`costs`]: what each AVS costs, for the admin listener's overview and metrics.
//! - [`applications`]: requesting tasks and following results, with an API key.
//! - `routes`: registers handlers. With the feature `openapi`, `openapi` has what the OpenAPI documents share, and `schemas` the
//!   schemas that cannot be derived.
//! - [`avss`]: the AVSs of this node; [`logs`]: the newest log lines of each AVS; [`metrics`]: the text of `/metrics`.
//! - [`error`]: error replies; [`body`]: request bodies with a size limit.
//!
//! # Guarantees
//! - Bodies, headers, connections and wait times are limited. A request over a limit is rejected with an error code.
//! - A client that hoards connections, or does not read its replies, cannot lock others out.
//! - Every error has a 4xx or 5xx status and the body `{"code": ..., "message": ...}`, even for unknown paths and methods.
//! - Each listener serves an OpenAPI document at `/openapi.json`, generated from its handlers.
//! - The admin token is compared in constant time and never printed.
//!
//! # Not here
//! `eigenshift-engine` validates joins and responses. TLS for the public listener is left to a reverse proxy.

pub mod admin;
pub mod applications;
pub mod avss;
pub mod body;
pub mod costs;
pub mod error;
pub mod health;
pub mod hosting;
pub mod logs;
pub mod metrics;
#[cfg(feature = "openapi")]
mod openapi;
mod page;
pub mod public;
mod routes;
#[cfg(feature = "openapi")]
pub mod schemas;

pub use avss::Avss;
pub use error::ApiError;
pub use logs::Logs;
