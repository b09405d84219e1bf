//! Ship a plugin from its publisher to the operators.
//!
//! A *release* is one signed file: a plugin's component, with a custom section that holds its `avs.toml` and its publishers' signatures. A
//! *source* is where a release is kept: a file, an OCI registry or a web server. A *descriptor* tells an operator how to join an AVS.
//!
//! # Layout
//! From the top down: each module uses only modules below it.
//!
//! - [`descriptor`]: reads and writes descriptors.
//! - `client`: [`Client`] pulls and pushes releases and descriptors.
//! - `credentials`: reads Docker's credentials file, and runs credential helpers.
//! - `source`: parses a [`Source`].
//! - `error`: why a transfer failed.
//! - `release`: encodes, signs and checks a [`Release`]. Format 1 has one signature; format 2 has any number, over EIP-712 data.
//!
//! # Guarantees
//! - Removing the section from a release restores the exact component, so a bundle has the same digest in both forms.
//! - A source is not trusted. Only the signature authorizes a release, and only for one AVS and one activation.
//! - Every transfer is limited in size while it is read, and has a stall timeout and a total timeout.
//! - The client connects only to addresses that passed the address filter. That includes redirects, uploads and token servers.
//! - A password goes only to the source's server and to the token server that it names. Errors contain no credentials and no URL paths.
//!
//! # Not here
//! Polling a channel and joining an AVS (the `eigenshift` program); activating a version (`eigenshift-ledger`, `eigenshift-engine`).

mod client;
mod credentials;
pub mod descriptor;
mod error;
mod release;
mod source;

pub use client::{Client, ClientOptions, Download, Pulled, Revision};
pub use credentials::Credentials;
pub use descriptor::{Descriptor, DescriptorError};
pub use eigenshift_ledger::Publishers;
pub use eigenshift_ledger::command::{Publication, Shadow};
pub use eigenshift_plugin::files::{MAX_RELEASE_BYTES, NoRelease};
pub use error::{InvalidSource, SourceError, Unavailable};
pub use release::{Release, ReleaseError, Standing};
pub use source::{Reference, Source, WebUrl};
