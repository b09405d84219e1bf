//! Convert certificates to the argument of EigenLayer's `BN254CertificateVerifier`.
//!
//! That contract does not store the operators. It stores only the root of the operator table, which is a Merkle tree over them. So a
//! certificate includes a Merkle proof that each non-signer is in the table.

use alloy_sol_types::{SolValue, sol};
use eigenshift_bls::ContractKey;
use eigenshift_bls::bn254::G1;
use eigenshift_types::{B256, Bitmap, Bytes, Stake, keccak256};

use crate::eigenlayer::{EigenLayerError, G1Point, G2Point, g1, g2};
use crate::{ContractParts, Operators};

sol! {
    #[derive(Debug, PartialEq, Eq)]
    struct BN254OperatorInfo {
        G1Point pubkey;
        uint256[] weights;
    }

    #[derive(Debug, PartialEq, Eq)]
    struct BN254OperatorInfoWitness {
        uint32 operatorIndex;
        bytes operatorInfoProof;
        BN254OperatorInfo operatorInfo;
    }

    /// The argument of `verifyCertificate`, after the operator set.
    #[derive(Debug, PartialEq, Eq)]
    struct BN254Certificate {
        uint32 referenceTimestamp;
        bytes32 messageHash;
        G1Point signature;
        G2Point apk;
        BN254OperatorInfoWitness[] nonSignerWitnesses;
    }
}

/// The Merkle trees of EigenLayer's contracts: leaves are padded with zeros to a power of two, and a node is the hash of
/// its children in their order.
#[derive(Clone, Debug)]
pub struct Tree {
    /// From the leaves to the root. The last layer has one node.
    layers: Vec<Vec<B256>>,
}

impl Tree {
    #[must_use]
    pub fn new(mut leaves: Vec<B256>) -> Self {
        leaves.resize(leaves.len().next_power_of_two(), B256::ZERO);
        let mut layers = Vec::new();
        let mut nodes = leaves;
        while nodes.len() > 1 {
            let parents = nodes.chunks(2).map(|pair| keccak256(pair.concat())).collect();
            layers.push(std::mem::replace(&mut nodes, parents));
        }
        layers.push(nodes);
        Self { layers }
    }

    #[must_use]
    pub fn root(&self) -> B256 {
        self.layers.last().and_then(|nodes| nodes.first()).copied().unwrap_or_default()
    }

    /// Returns the Merkle proof of a leaf: the siblings on its path to the root.
    #[must_use]
    pub fn proof(&self, leaf: usize) -> Bytes {
        let sibling = |(height, nodes): (usize, &Vec<B256>)| nodes.get((leaf >> height) ^ 1).copied();
        self.layers.iter().enumerate().filter_map(sibling).flatten().collect()
    }
}

/// Returns the hash of an operator's record, which is its leaf in the operator table.
#[must_use]
pub fn leaf(operator: &BN254OperatorInfo) -> B256 {
    const SALT: u8 = 0x75;
    keccak256([&[SALT], &operator.abi_encode()[..]].concat())
}

/// Returns the leaf of an operator set's table in EigenLayer's tree over all sets.
#[must_use]
pub fn table_leaf(table: &[u8]) -> B256 {
    const SALT: u8 = 0x8e;
    keccak256([&[SALT], table].concat())
}

#[must_use]
pub fn operator_info(key: &G1, weights: &[Stake]) -> BN254OperatorInfo {
    BN254OperatorInfo { pubkey: key.into(), weights: weights.iter().map(|weight| weight.get()).collect() }
}

/// Returns the operators of a table that did not sign, in the table's order. Each has the proof that it is in the table.
/// Empty if the set is not a table.
pub(crate) fn witnesses(operators: &Operators, signers: &Bitmap) -> Vec<BN254OperatorInfoWitness> {
    let mut table: Vec<(u32, bool, BN254OperatorInfo)> = Vec::new();
    for (position, operator) in operators.all().iter().enumerate() {
        if let (Some(index), ContractKey::Bn254(key)) = (operator.table_index, &operator.contract_key) {
            table.push((index, signers.contains(position), operator_info(key, &operator.stakes)));
        }
    }
    table.sort_by_key(|(index, ..)| *index);
    let tree = Tree::new(table.iter().map(|(.., operator)| leaf(operator)).collect());
    let witness = |(position, (index, _, operator))| BN254OperatorInfoWitness {
        operatorIndex: index,
        operatorInfoProof: tree.proof(position),
        operatorInfo: operator,
    };
    table.into_iter().enumerate().filter(|(_, (_, signed, _))| !signed).map(witness).collect()
}

/// Returns the argument of `verifyCertificate`. `message` is the message from which the signed digest is derived, see
/// [`certificate_digest`](eigenshift_types::certificate_digest).
pub fn certificate(parts: &ContractParts, table_time: u32, message: B256) -> Result<BN254Certificate, EigenLayerError> {
    let signature = g1(&parts.signature)?;
    // The contract accepts a certificate without signers when the threshold rounds to zero.
    if signature == G1Point::from(&G1::identity()) {
        return Err(EigenLayerError::NoSigner);
    }
    Ok(BN254Certificate {
        referenceTimestamp: table_time,
        messageHash: message,
        signature,
        apk: g2(&parts.signers_aggregate_key)?,
        nonSignerWitnesses: parts.witnesses.clone(),
    })
}
