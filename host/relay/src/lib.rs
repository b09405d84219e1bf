//! Deliver an AVS's finalized answers to webhooks and to mirrors on other chains.

pub mod config;
pub mod destination;
// The relay calls `mirror::Mirror::open(&MirrorConfig, &Home).await -> Result<Mirror, mirror::MirrorError>` in the destination's own
// task, and retries it. `Mirror` implements `Destination`; `MirrorError` is a `std::error::Error + Send + Sync`.
mod mirror;
