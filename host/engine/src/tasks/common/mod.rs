//! Rules and checks that several roles share.

pub(crate) mod assess;
pub(crate) mod check;
pub(crate) mod complaints;
pub(crate) mod duties;
pub(crate) mod new_certificates;
pub(crate) mod observe;
pub(crate) mod origin;
pub(crate) mod proofs;
