//! Operators with equal stakes on EigenLayer's contracts, which certify digests without running nodes.

use eigenshift_aggregation::{Operators, contract_parts};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::{ProofForm, table};
use eigenshift_chain::{Chain, EthereumChain};
use eigenshift_devkit::demo::contracts::THRESHOLD;
use eigenshift_node::local::setup;
use eigenshift_node::{Curve, OperatorKeys};
use eigenshift_types::{B256, Bitmap, BlockRef, Bytes, Certificate, Quorums, ResponseKey, SigningDomain};
use futures::{StreamExt, stream};

use crate::eigenlayer::{Avs, Kind};
use crate::{MAX_CONCURRENT_REGISTRATIONS, new_operators};

/// Tokens that each operator stakes.
const TOKENS: u128 = 1_000_000;

pub struct Committee {
    pub avs: Avs,
    operators: Operators,
    /// In the order of `operators`.
    keys: Vec<OperatorKeys>,
    /// Reference timestamp of the operator table, if the registry has one.
    table_time: Option<u32>,
}

impl Committee {
    /// Deploys a registry of this kind, and registers `size` operators in its quorum 0.
    pub async fn deploy(chain: &EthereumChain, owner: &Setup<'_>, kind: Kind, size: usize) -> Self {
        let avs = Avs::deploy(owner, kind).await;
        let mut keys = new_operators(chain, owner.env, kind.scheme(), size).await;
        stream::iter(&keys)
            .for_each_concurrent(MAX_CONCURRENT_REGISTRATIONS, async |keys| {
                avs.enrol(&setup(chain, owner.env, &keys.wallet), keys, TOKENS).await
            })
            .await;
        avs.publish(owner).await;

        let head = chain.head().await.unwrap().block;
        let operators = Operators::from_set(&avs.operators(chain, head).await).unwrap();
        assert_eq!(operators.len(), size);
        keys.sort_by_key(|keys| keys.bls.contract_key().id_in_set(keys.wallet.address()));
        let table_time = match avs.registry().tables() {
            Some(set) => Some(table::newest(chain, &set, head.hash).await.unwrap().expect("a table").time),
            None => None,
        };
        Self { avs, operators, keys, table_time }
    }

    /// Returns the smallest number of signers that meets the threshold.
    pub fn min_signers(&self) -> usize {
        (self.keys.len() * usize::from(THRESHOLD)).div_ceil(100)
    }

    /// Returns the proof that the first `signers` operators signed `message`, for `ICertificateChecker.checkCertificate`.
    ///
    /// `message` is the digest that a plugin would compute, and `reference` is the task's block.
    pub async fn proof(&self, chain: &dyn Chain, message: B256, signers: usize, reference: BlockRef) -> Bytes {
        let registry = self.avs.registry();
        let digest = SigningDomain::of(&registry, self.table_time).signed_digest(message);
        let signatures = self.keys[..signers].iter().map(|keys| (keys.bls.sign(digest), 1));
        let certificate = Certificate {
            task: 0,
            key: ResponseKey::new(b"bench".to_vec()).unwrap(),
            payload: Bytes::new(),
            digest,
            signers: Bitmap::from_fn(self.keys.len(), |position| position < signers),
            signature: self.operators.scheme().combine(signatures),
        };
        let quorums = Quorums { numbers: vec![0], thresholds: vec![THRESHOLD] };
        let parts = contract_parts(&self.operators, &quorums, &certificate).unwrap();
        let form = match self.table_time {
            Some(time) => ProofForm::Table { time, message },
            None => ProofForm::read(chain, registry, Curve::Bn254, &parts, reference).await.unwrap(),
        };
        form.encode(&parts).unwrap()
    }
}
