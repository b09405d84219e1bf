//! The aggregator's role: collect responses and certify them.

pub(crate) mod certify;
pub(crate) mod collect;
