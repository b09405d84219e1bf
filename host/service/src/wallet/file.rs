//! The file that carries a node's requests to the operator's wallet, and the signature back.

use std::path::Path;

use eigenshift_bls::{ContractKey, Curve, PublicKey, Scheme, Signature};
use eigenshift_chain::Chain;
use eigenshift_chain::registry::KeyProof;
use eigenshift_env::files::{file_io_error, read_text};
use eigenshift_env::replace::{Access, replace};
use eigenshift_types::{Address, Bytes, Join, Registry, RegistryKind};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::WalletError;
use crate::config::AvsConfig;
use crate::operator::{Operator, OperatorKey};
use crate::{ServiceError, keys};

const FORMAT: u32 = 1;
const MAX_FILE_BYTES: u64 = 64 * 1024;
const MAX_URL_BYTES: usize = 512;
/// Each contract may cost a transaction.
const MAX_CONTRACTS: usize = 64;

/// What a node needs from its operator's wallet. It has no secret, no calldata and no amount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WalletFile {
    format: u32,
    pub(super) join: Join,
    pub(super) registry: Registry,
    /// For a stake registry: the AVS in EigenLayer, if that is not the service manager.
    eigenlayer_avs: Option<Address>,
    /// The chain on which operators register.
    pub(super) source_chain_id: u64,
    curve: Curve,
    pub(super) quorums: Vec<u8>,
    /// In percent of the operator's stake.
    pub(super) allocate: Option<u8>,
    signing_key: Bytes,
    key_proof: Option<EncodedProof>,
    pub(super) sender: Address,
    pub(super) sends_transactions: bool,
    /// The account that keeps a `StakeRegistry` fresh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) upkeep: Option<Address>,
    /// The contracts that the sender may call.
    pub(super) contracts: Vec<Address>,
    /// The wallet's signature of `join`.
    pub signature: Option<Bytes>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EncodedProof {
    public_key: Bytes,
    signature: Bytes,
}

impl WalletFile {
    /// Collects what the wallet needs to know about a configured operator.
    pub async fn new(operator: &Operator, sender: Address, join: Join) -> Result<Self, ServiceError> {
        let avs = &operator.avs;
        let mut key_proof = None;
        if avs.registry_kind != RegistryKind::EcdsaStakeRegistry {
            let proof = operator.key_proof().await?;
            key_proof = Some(EncodedProof { public_key: proof.public.encode(), signature: proof.signature.encode() });
        }
        Ok(Self {
            format: FORMAT,
            join,
            registry: avs.registry(),
            eigenlayer_avs: avs.eigenlayer_avs.filter(|_| avs.registry_kind == RegistryKind::EcdsaStakeRegistry),
            source_chain_id: operator.source.chain_id(),
            curve: avs.curve,
            quorums: operator.quorums.clone(),
            allocate: avs.allocate,
            signing_key: operator.key.contract_key().encode(),
            key_proof,
            sender,
            sends_transactions: operator.sends_transactions(),
            upkeep: tokio::task::block_in_place(|| keys::open_upkeep(avs))?.map(|account| account.address()),
            contracts: operator.contracts(),
            signature: None,
        })
    }

    /// Reads and checks the file. Blocks.
    pub fn read(path: &Path) -> Result<Self, ServiceError> {
        let file = read_text(path, MAX_FILE_BYTES).ok().and_then(|text| Self::parse(text.as_bytes()));
        Ok(file.ok_or_else(|| WalletError::File(path.display().to_string()))?)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let file: Self = serde_json::from_slice(bytes).ok()?;
        let is_plain = |url: &str| url.len() <= MAX_URL_BYTES && url.bytes().all(|byte| byte.is_ascii_graphic());
        let is_valid = file.format == FORMAT
            && is_plain(&file.join.raft_url)
            && is_plain(&file.join.http_url)
            && file.allocate.is_none_or(|percent| percent <= 100)
            && file.quorums.is_sorted_by(|first, second| first < second)
            && file.contracts.len() <= MAX_CONTRACTS
            && (file.upkeep.is_none() || file.registry.kind() == RegistryKind::StakeRegistry)
            && file.key().is_some();
        is_valid.then_some(file)
    }

    /// Writes the file, unless it has these requests already: the wallet may have signed them. Returns whether it wrote. Replaces no
    /// other kind of file, because key files have such names too. Blocks.
    pub fn offer(&self, path: &Path) -> Result<bool, ServiceError> {
        if path.exists() {
            let unsigned = Self { signature: None, ..Self::read(path)? };
            if unsigned == *self {
                return Ok(false);
            }
        }
        self.write(path).map(|()| true)
    }

    /// Replaces the file atomically, because `avs join` polls it. Blocks.
    pub(super) fn write(&self, path: &Path) -> Result<(), ServiceError> {
        let text = format!("{:#}\n", json!(self));
        Ok(replace(path, text.as_bytes(), Access::Public).map_err(|error| file_io_error(path, &error))?)
    }

    /// Decodes the signing key. `None` if it is invalid, or lacks a proof that its registry needs.
    pub(super) fn key(&self) -> Option<OperatorKey> {
        let scheme = Scheme::of(self.registry.kind(), self.curve);
        let key = ContractKey::decode(scheme, &self.signing_key).ok()?;
        let proof = match &self.key_proof {
            Some(encoded) => Some(Box::new(KeyProof {
                key,
                public: PublicKey::decode(scheme, &encoded.public_key).ok()?,
                signature: Signature::decode(scheme, &encoded.signature).ok()?,
            })),
            None if self.registry.kind() == RegistryKind::EcdsaStakeRegistry => None,
            None => return None,
        };
        Some(OperatorKey::Public { key: Box::new(key), proof })
    }

    /// Returns the part of the node's `[[avs]]` section that a registration reads. It names no endpoint and no file.
    pub(super) fn section(&self) -> Option<AvsConfig> {
        let service = &self.join.service;
        let required = json!({
            "id": service.avs,
            "rpc": "http://unused.invalid",
            "chain-id": service.chain_id,
            "service-manager": service.service_manager.to_string(),
            "registry": self.registry.address().to_string(),
            "component": "",
            "grants": [],
        });
        let mut avs: AvsConfig = serde_json::from_value(required).ok()?;
        avs.registry_kind = self.registry.kind();
        avs.curve = self.curve;
        avs.allocate = self.allocate;
        avs.verifier = self.registry.verifier();
        if let Some(set) = self.registry.operator_set() {
            avs.eigenlayer_avs = Some(set.avs);
            avs.operator_set = set.id;
        }
        if let Registry::EcdsaStakeRegistry(registry) = self.registry {
            avs.registry_block = Some(registry.block);
            avs.eigenlayer_avs = self.eigenlayer_avs;
        }
        Some(avs)
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_bls::SecretKey;
    use eigenshift_types::{B256, BlockRef, ClusterId, NodeId, NodeKey, Service, TableRegistry};

    use super::*;

    fn example() -> WalletFile {
        let address = Address::repeat_byte;
        let proof = KeyProof::new(&SecretKey::from_bytes(Curve::Bn254, &[1; 32]).unwrap(), B256::ZERO);
        let set = TableRegistry { registry: address(1), verifier: address(2), avs: address(3), id: 7 };
        WalletFile {
            format: FORMAT,
            join: Join {
                service: Service { avs: "squares".parse().unwrap(), chain_id: 1, service_manager: address(4) },
                cluster_id: ClusterId(B256::ZERO),
                operator: address(5),
                raft_url: "https://node.example.org:7100".to_owned(),
                http_url: "http://node.example.org:8100".to_owned(),
                node_key: NodeKey::from_seed(&[1; 32]).public(),
                block: BlockRef::default(),
                issuer: NodeId(0),
                challenge: B256::ZERO,
            },
            registry: Registry::OperatorSet(set),
            eigenlayer_avs: None,
            source_chain_id: 1,
            curve: Curve::Bn254,
            quorums: vec![0],
            allocate: Some(10),
            signing_key: proof.key.encode(),
            key_proof: Some(EncodedProof { public_key: proof.public.encode(), signature: proof.signature.encode() }),
            sender: address(6),
            sends_transactions: true,
            upkeep: None,
            contracts: vec![address(4)],
            signature: None,
        }
    }

    #[test]
    fn the_wallet_registers_with_the_registry_and_the_share_that_it_shows() {
        let file = WalletFile::parse(json!(example()).to_string().as_bytes()).unwrap();
        let section = file.section().unwrap();
        assert_eq!(section.registry(), file.registry);
        assert_eq!(section.service(), file.join.service);
        assert_eq!(section.allocate, Some(10));
    }

    #[test]
    fn a_file_with_an_unknown_or_unbounded_field_is_refused() {
        let mut join = json!(example().join);
        join["http_url"] = json!("http://a\nsender 0x");
        for (key, value) in [
            ("format", json!(2)),
            ("data", json!("0xab")),
            ("join", join),
            ("allocate", json!(101)),
            ("quorums", json!([1, 1])),
            ("signing_key", json!("0x01")),
            ("key_proof", json!(null)),
            ("contracts", json!(vec![Address::ZERO; MAX_CONTRACTS + 1])),
        ] {
            let mut file = json!(example());
            file[key] = value;
            assert_eq!(WalletFile::parse(file.to_string().as_bytes()), None, "{key}");
        }
    }

    #[test]
    fn an_offer_keeps_a_signature_of_the_same_requests_and_every_other_kind_of_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("wallet.json");
        let signed = WalletFile { signature: Some(Bytes::from_static(&[1])), ..example() };
        signed.write(&path).unwrap();
        assert!(!example().offer(&path).unwrap());
        assert_eq!(WalletFile::read(&path).unwrap(), signed);
        assert!(WalletFile { allocate: None, ..example() }.offer(&path).unwrap());
        assert_eq!(WalletFile::read(&path).unwrap().signature, None);

        std::fs::write(&path, "{\"crypto\": {}}").unwrap();
        assert!(example().offer(&path).unwrap_err().to_string().starts_with("wallet-file: "));
    }

    eigenshift_testing::test_each_release!(V0_6.., a_signed_file_of_a_release_is_read_whole);

    fn a_signed_file_of_a_release_is_read_whole(release: eigenshift_testing::releases::Release) {
        let frozen = release.frozen().join("team/wallet.json");
        let file = WalletFile::read(&frozen).unwrap();
        assert!(file.signature.is_some() && file.section().is_some(), "{file:?}");
        assert_eq!(format!("{:#}\n", json!(file)), std::fs::read_to_string(frozen).unwrap());
    }
}
