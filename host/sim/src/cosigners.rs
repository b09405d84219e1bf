//! The further publishers of a cluster that needs two of three signatures.

use eigenshift_chain::Wallet;

/// How many publishers must sign, in the runs that have several.
pub const THRESHOLD: u32 = 2;
pub const RULE: &str = "no honest node runs an undersigned version";

/// The publishers besides the cluster's first. Their keys are fixed, because drawing them would change the runs of all seeds.
pub struct Cosigners {
    pub honest: Wallet,
    pub stolen: Wallet,
}

impl Cosigners {
    pub fn fixed() -> Option<Self> {
        Some(Self { honest: Wallet::from_bytes(&[0x51; 32]).ok()?, stolen: Wallet::from_bytes(&[0x52; 32]).ok()? })
    }
}
