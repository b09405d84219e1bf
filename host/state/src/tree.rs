//! The Merkle tree of OpenZeppelin's `StandardMerkleTree`: a complete binary tree in an array, with sorted leaves.

use alloy_sol_types::{SolType, sol_data};
use eigenshift_types::{B256, keccak256};

/// Hashed twice, so that no leaf can pass for an inner node.
pub(crate) fn leaf(key: &[u8], value: &[u8]) -> B256 {
    keccak256(keccak256(<(sol_data::Bytes, sol_data::Bytes)>::abi_encode_params(&(key, value))))
}

fn parent(left: B256, right: B256) -> B256 {
    keccak256([left.min(right).0, left.max(right).0].as_flattened())
}

/// Whether `proof` shows that the map with this root has the entry.
#[must_use]
pub fn is_proof(root: B256, key: &[u8], value: &[u8], proof: &[B256]) -> bool {
    proof.iter().copied().fold(leaf(key, value), parent) == root
}

pub(crate) struct Tree {
    /// The root comes first, and the children of node `i` are `2i + 1` and `2i + 2`.
    nodes: Vec<B256>,
    /// The node of each leaf, in the order in which the leaves were given.
    places: Vec<u32>,
}

impl Tree {
    pub fn new(leaves: Vec<B256>) -> Self {
        let inner = leaves.len().saturating_sub(1);
        let mut places = vec![0; leaves.len()];
        let mut sorted: Vec<(B256, &mut u32)> = leaves.into_iter().zip(&mut places).collect();
        sorted.sort_unstable_by(|(a, _), (b, _)| b.cmp(a));
        let mut nodes = Vec::with_capacity(inner + sorted.len());
        nodes.resize(inner, B256::ZERO);
        for (leaf, place) in sorted {
            *place = nodes.len() as u32;
            nodes.push(leaf);
        }
        for index in (0..inner).rev() {
            if let Ok([node, left, right]) = nodes.get_disjoint_mut([index, 2 * index + 1, 2 * index + 2]) {
                *node = parent(*left, *right);
            }
        }
        Self { nodes, places }
    }

    pub fn root(&self) -> B256 {
        self.nodes.first().copied().unwrap_or_default()
    }

    pub fn leaf(&self, number: usize) -> Option<B256> {
        self.nodes.get(*self.places.get(number)? as usize).copied()
    }

    /// The siblings on the way from a leaf to the root.
    pub fn proof(&self, number: usize) -> Vec<B256> {
        let place = self.places.get(number).map(|place| *place as usize);
        let path = std::iter::successors(place, |node| Some(node.checked_sub(1)? / 2));
        path.filter_map(|node| self.nodes.get((node.checked_sub(1)? ^ 1) + 1).copied()).collect()
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(self.nodes.as_slice()) + size_of_val(self.places.as_slice())
    }
}
