//! The work of the cluster's leader.

pub(crate) mod membership;
mod next;
pub(crate) mod rotation;
pub(crate) mod stake;
pub(crate) mod work;

#[cfg(test)]
mod tests;
