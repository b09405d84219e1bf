//! Lets the registry contracts check certificates from this project. A contract must accept each correct certificate,
//! with the stakes that this test computes. It must refuse each certificate with one defect, and give the expected
//! error.
//!
//! The random layouts have a fixed seed. Set `EIGENSHIFT_TEST_SEED` to try another one.

use std::collections::BTreeMap;
use std::time::Instant;

use alloy::consensus::TxEnvelope;
use alloy::eips::eip2718::Decodable2718;
use alloy_primitives::{B256, Bytes, U256};
use alloy_sol_types::{SolCall, sol};
use eigenshift_aggregation::operators::{Operator, assemble};
use eigenshift_aggregation::{CertificateCheck, Operators, TaskQuorums, check_certificate, contract_parts};
use eigenshift_bls::{ContractKey, Curve, SecretKey, Signature, any};
use eigenshift_chain::registry::verify::Proof;
use eigenshift_chain::registry::{self, ProofForm};
use eigenshift_chain::{Error, TransactionRequest, Wallet};
use eigenshift_types::{Bitmap, Certificate, OperatorId, Quorums, ResponseKey, Stake, TaskIndex, keccak256};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::layout::{Enrolled, Layout, Member, bls12381, bn254, deploy, error_name, registration, secret};
use crate::proofs::assert_only_untampered_verifies;
use crate::world::{Blocks, World};

/// The arguments of `checkSignatures`. Points are in this project's encodings, and may be invalid.
#[derive(Clone, Debug)]
struct Question {
    digest: B256,
    quorums: Vec<u8>,
    block: u32,
    non_signers: Vec<Bytes>,
    /// Sum of the signers' keys in G2. Only the contract for BN254 needs it.
    apk_g2: Bytes,
    sigma: Bytes,
}

/// Splits an encoded point into its coordinates.
fn numbers(curve: Curve, point: &[u8]) -> std::slice::ChunksExact<'_, u8> {
    point.chunks_exact(match curve {
        Curve::Bn254 => 32,
        Curve::Bls12381 => 48,
    })
}

fn word(bytes: &[u8]) -> U256 {
    U256::from_be_slice(bytes)
}

/// Encodes a point as EIP-2537 wants, independently of `eigenshift-bls`.
fn eip2537(point: &[u8]) -> Bytes {
    let numbers: Vec<&[u8]> = numbers(Curve::Bls12381, point).collect();
    let order: &[usize] = if numbers.len() == 2 { &[0, 1] } else { &[1, 0, 3, 2] };
    order.iter().flat_map(|at| [&[0; 16], numbers[*at]].concat()).collect::<Vec<u8>>().into()
}

impl Question {
    fn calldata(&self, curve: Curve) -> Bytes {
        let digest = self.digest;
        let block = self.block;
        let quorums = Bytes::copy_from_slice(&self.quorums);
        match curve {
            Curve::Bn254 => {
                let g1 = |point: &Bytes| bn254::G1Point { X: word(&point[..32]), Y: word(&point[32..]) };
                let [xi, xr, yi, yr] = [0, 1, 2, 3].map(|at| word(&self.apk_g2[at * 32..][..32]));
                let params = bn254::SignatureParams {
                    nonSignerPubkeys: self.non_signers.iter().map(g1).collect(),
                    apkG2: bn254::G2Point { X: [xi, xr], Y: [yi, yr] },
                    sigma: g1(&self.sigma),
                };
                bn254::checkSignaturesCall { digest, quorumNumbers: quorums, referenceBlockNumber: block, params }
                    .abi_encode()
            }
            Curve::Bls12381 => {
                let params = bls12381::SignatureParams {
                    nonSignerPubkeys: self.non_signers.iter().map(|key| eip2537(key)).collect(),
                    sigma: eip2537(&self.sigma),
                };
                bls12381::checkSignaturesCall { digest, quorumNumbers: quorums, referenceBlockNumber: block, params }
                    .abi_encode()
            }
        }
        .into()
    }
}

/// (signed, total) stake of each quorum.
type Stakes = Vec<(U256, U256)>;

/// The contract's result: stakes, or the name of the error.
type Verdict = Result<Stakes, &'static str>;

async fn ask(world: &World, enrolled: &Enrolled, question: &Question) -> Verdict {
    call(world, enrolled, question.calldata(enrolled.layout.curve)).await
}

/// Asks the same through `checkCertificate`, the function that all kinds of registries have.
async fn ask_with_proof(world: &World, enrolled: &Enrolled, question: &Question, proof: Bytes) -> Verdict {
    sol! {
        function checkCertificate(bytes32 digest, bytes quorumNumbers, uint32 referenceBlockNumber, bytes proof);
    }
    let quorums = Bytes::copy_from_slice(&question.quorums);
    let digest = question.digest;
    let block = question.block;
    let question = checkCertificateCall { digest, quorumNumbers: quorums, referenceBlockNumber: block, proof };
    call(world, enrolled, question.abi_encode().into()).await
}

async fn call(world: &World, enrolled: &Enrolled, data: Bytes) -> Verdict {
    match world.chain().call(enrolled.registry, data, enrolled.head.hash).await {
        Ok(output) => {
            // Both contracts return the same type.
            let stakes = bn254::checkSignaturesCall::abi_decode_returns_validate(&output).unwrap();
            let number = |stake: &alloy_primitives::aliases::U96| stake.to::<U256>();
            Ok(stakes.signedStakes.iter().map(number).zip(stakes.totalStakes.iter().map(number)).collect())
        }
        Err(Error::Reverted(data)) => Err(error_name(&data)),
        Err(error) => panic!("{error}"),
    }
}

/// A registered layout with its operator sets.
struct Scene {
    enrolled: Enrolled,
    operators: Operators,
    /// The set at the block before the stakes changed. None if no operator had stake.
    before: Option<Operators>,
}

impl Scene {
    async fn set(world: &World, layout: Layout) -> Self {
        let enrolled = layout.enrol(world).await;
        let at = async |block| {
            let Enrolled { registry, layout, .. } = &enrolled;
            registry::operators(world.chain(), (*registry).into(), layout.curve, &layout.quorums, block).await.unwrap()
        };
        let set = at(enrolled.reference).await;
        let before = at(enrolled.before).await;
        Self { operators: Operators::from_set(&set).unwrap(), before: Operators::from_set(&before).ok(), enrolled }
    }

    fn curve(&self) -> Curve {
        self.enrolled.layout.curve
    }

    /// Adds up the signers' signatures of `digest`. Each signer comes with the number of times that its signature
    /// counts.
    fn sum<'a>(&self, digest: B256, signers: impl IntoIterator<Item = (&'a Operator, u64)>) -> Signature {
        let signed = |(operator, times): (&Operator, u64)| {
            let member = |id: OperatorId| self.enrolled.layout.members.iter().find(|member| member.id == id);
            (member(operator.id).unwrap().secret.sign(digest), times)
        };
        Signature::weighted_sum(self.curve(), signers.into_iter().map(signed))
    }

    /// Makes a certificate of random signers for random quorums.
    fn certify(&self, rng: &mut StdRng) -> Case<'_> {
        loop {
            let mut numbers = self.enrolled.layout.quorums.clone();
            numbers.retain(|_| rng.random_bool(0.7));
            let absence = *[0.0, 0.1, 0.4, 0.8].choose(rng).unwrap();
            let signs: Vec<bool> = self.operators.all().iter().map(|_| !rng.random_bool(absence)).collect();
            // There is no certificate without quorums, or with too little stake. Then draw again.
            if let Some(case) = self.certify_as(&numbers, |position| signs[position], rng) {
                return case;
            }
        }
    }

    /// Makes the certificate of these quorums and signers. None if too little stake signs.
    fn certify_as(&self, numbers: &[u8], signs: impl Fn(usize) -> bool, rng: &mut StdRng) -> Option<Case<'_>> {
        let thresholds = numbers.iter().map(|_| rng.random_range(1..=30)).collect();
        let quorums = Quorums { numbers: numbers.to_vec(), thresholds };
        let resolved = TaskQuorums::resolve(&self.operators, &quorums).ok()?;
        let mut signers = Vec::new();
        let mut non_signers = Vec::new();
        let mut bits = vec![false; self.operators.len()];
        for (position, operator) in self.operators.all().iter().enumerate() {
            match resolved.multiplicity(operator) {
                0 => {}
                times if signs(position) => {
                    bits[position] = true;
                    signers.push((operator, times));
                }
                times => non_signers.push((operator, times)),
            }
        }
        let digest = B256::from(rng.random::<[u8; 32]>());
        let certificate = Certificate {
            task: TaskIndex::default(),
            key: ResponseKey::new(b"key".to_vec()).unwrap(),
            payload: Bytes::new(),
            digest,
            signers: Bitmap::from_fn(bits.len(), |position| bits[position]),
            signature: self.sum(digest, signers.iter().copied()).encode(),
        };
        let parts = contract_parts(&self.operators, &quorums, &certificate).ok()?;
        let check = check_certificate(&self.operators, &quorums, &certificate).unwrap();
        assert!(check.verifies(), "{:?}", self.enrolled);
        let proof = ProofForm::SignatureParams(self.curve()).encode(&parts).unwrap();
        let question = Question {
            digest,
            quorums: parts.quorums,
            block: self.enrolled.reference.number.try_into().unwrap(),
            non_signers: parts.non_signers,
            apk_g2: parts.signers_aggregate_key,
            sigma: parts.signature,
        };
        // The proof begins with an offset of 32 bytes. In the calldata, this offset is not directly before the other
        // bytes.
        assert!(question.calldata(self.curve()).ends_with(&proof[32..]), "{question:?}");
        Some(Case { scene: self, quorums, signers, non_signers, question, proof, check })
    }
}

/// A correct certificate, and the call with which the contract checks it.
struct Case<'a> {
    scene: &'a Scene,
    quorums: Quorums,
    /// Each with the number of the task's quorums in which it has stake.
    signers: Vec<(&'a Operator, u64)>,
    non_signers: Vec<(&'a Operator, u64)>,
    question: Question,
    /// The same question in the registry's own encoding.
    proof: Bytes,
    check: CertificateCheck,
}

impl Case<'_> {
    fn stakes(&self) -> Stakes {
        self.check.stakes.iter().map(|stake| (stake.signed.get(), stake.total.get())).collect()
    }

    /// The sum of the signers' contract keys, each once per quorum of the task in which it has stake.
    fn signers_key(&self) -> ContractKey {
        let keys = self.signers.iter().map(|(operator, times)| (operator.contract_key, *times));
        ContractKey::weighted_sum(self.scene.curve(), keys)
    }

    /// The result that the contract must give for the block before the stakes changed. At that block, the signers can
    /// have stake in other quorums.
    fn verdict_before(&self) -> Verdict {
        let Some(before) = &self.scene.before else { return Err("EmptyQuorum") };
        let Ok(resolved) = TaskQuorums::resolve(before, &self.quorums) else { return Err("EmptyQuorum") };
        let absent = |operator: &Operator| self.question.non_signers.contains(&operator.contract_key.encode());
        let present: Vec<&Operator> = before.all().iter().filter(|operator| !absent(operator)).collect();
        let keys = present.iter().map(|operator| (operator.contract_key, resolved.multiplicity(operator)));
        let key = ContractKey::weighted_sum(self.scene.curve(), keys);
        if key.is_identity() {
            return Err("NoSigners");
        }
        if key != self.signers_key() {
            return Err("InvalidSignature");
        }
        let stakes = self.quorums.numbers.iter().map(|number| {
            let position = before.quorum_position(*number).unwrap();
            let signed = present.iter().map(|operator| operator.stakes[position].get()).sum();
            (signed, before.quorums()[position].total.get())
        });
        Ok(stakes.collect())
    }

    /// Adds a key to the non-signers, sorted by id.
    fn with_non_signer(&self, key: Bytes) -> Question {
        let mut question = self.question.clone();
        question.non_signers.push(key);
        question.non_signers.sort_by_key(|key| keccak256(key));
        question
    }
}

/// Injects one defect into a correct certificate. Returns the new question and the result that the contract must give.
/// None if the certificate does not allow this defect.
type Tampering = fn(&Case<'_>, &mut StdRng) -> Option<(Question, Verdict)>;

const TAMPERINGS: [(&str, Tampering); 27] = [
    ("a bit of the digest", |case, rng| {
        let mut question = case.question.clone();
        question.digest.0[rng.random_range(0..32)] ^= 1 << rng.random_range(0..8);
        // EigenLayer's hash to the curve uses the next x on the curve. Half of all digests share it with the next
        // digest, so a change of the lowest bit can leave the signature valid.
        let same = case.check.signatures.iter().all(|(key, signature)| any::verify(key, question.digest, signature));
        Some((question, if same { Ok(case.stakes()) } else { Err("InvalidSignature") }))
    }),
    ("a signature of another digest", |case, rng| {
        let other = B256::from(rng.random::<[u8; 32]>());
        let sigma = case.scene.sum(other, case.signers.iter().copied()).encode();
        Some((Question { sigma, ..case.question.clone() }, Err("InvalidSignature")))
    }),
    ("somebody else's signature", |case, rng| {
        let sigma = secret(case.scene.curve(), rng).sign(case.question.digest).encode();
        Some((Question { sigma, ..case.question.clone() }, Err("InvalidSignature")))
    }),
    ("the signature negated", |case, _| {
        let sigma = negated(case.scene.curve(), &case.question.sigma);
        assert!(Signature::decode(case.scene.curve(), &sigma).is_ok());
        Some((Question { sigma, ..case.question.clone() }, Err("InvalidSignature")))
    }),
    ("a signature off the curve", |case, _| {
        let mut sigma = case.question.sigma.to_vec();
        *sigma.last_mut().unwrap() ^= 1;
        let error = by_curve(case, "NotOnCurve", "PairingFailed");
        Some((Question { sigma: sigma.into(), ..case.question.clone() }, Err(error)))
    }),
    ("a second encoding of the signature", |case, rng| {
        let sigma = second_encoding(case.scene.curve(), &case.question.sigma, rng);
        let error = by_curve(case, "NotOnCurve", "InvalidEncoding");
        Some((Question { sigma, ..case.question.clone() }, Err(error)))
    }),
    ("the identity as signature", |case, _| {
        let sigma = vec![0; case.question.sigma.len()].into();
        Some((Question { sigma, ..case.question.clone() }, Err("InvalidSignature")))
    }),
    ("a signature outside the group", |case, _| {
        // Over BN254 every point on the curve is in G1.
        let sigma = (case.scene.curve() == Curve::Bls12381).then(outside_the_group)?;
        Some((Question { sigma, ..case.question.clone() }, Err("PairingFailed")))
    }),
    ("a signer's signature left out", |case, rng| {
        let mut signers = case.signers.clone();
        signers.remove(rng.random_range(0..signers.len()));
        let sigma = case.scene.sum(case.question.digest, signers);
        // The contracts encode the identity as zeros.
        let sigma = if sigma.is_identity() { vec![0; sigma.encode().len()].into() } else { sigma.encode() };
        Some((Question { sigma, ..case.question.clone() }, Err("InvalidSignature")))
    }),
    ("a non-signer's signature added", |case, rng| {
        let mut signers = case.signers.clone();
        signers.push(*case.non_signers.choose(rng)?);
        let sigma = case.scene.sum(case.question.digest, signers).encode();
        Some((Question { sigma, ..case.question.clone() }, Err("InvalidSignature")))
    }),
    ("every signature added once, of members of more quorums too", |case, _| {
        case.signers.iter().find(|(_, times)| *times > 1)?;
        let once = case.signers.iter().map(|(operator, _)| (*operator, 1));
        let sigma = case.scene.sum(case.question.digest, once).encode();
        Some((Question { sigma, ..case.question.clone() }, Err("InvalidSignature")))
    }),
    ("the signature of one member of more quorums added once", |case, _| {
        let mut signers = case.signers.clone();
        signers.iter_mut().find(|(_, times)| *times > 1)?.1 = 1;
        let sigma = case.scene.sum(case.question.digest, signers).encode();
        Some((Question { sigma, ..case.question.clone() }, Err("InvalidSignature")))
    }),
    ("another key in G2", |case, rng| {
        let other = secret(Curve::Bn254, rng).public_key().encode();
        let apk_g2 = (case.scene.curve() == Curve::Bn254).then_some(other)?;
        Some((Question { apk_g2, ..case.question.clone() }, Err("InvalidSignature")))
    }),
    ("a key in G2 off the curve", |case, _| {
        let mut apk_g2 = (case.scene.curve() == Curve::Bn254).then(|| case.question.apk_g2.to_vec())?;
        *apk_g2.last_mut()? ^= 1;
        Some((Question { apk_g2: apk_g2.into(), ..case.question.clone() }, Err("PairingFailed")))
    }),
    ("a non-signer dropped", |case, rng| {
        let mut question = case.question.clone();
        let dropped = (!question.non_signers.is_empty()).then(|| rng.random_range(0..question.non_signers.len()))?;
        question.non_signers.remove(dropped);
        Some((question, Err("InvalidSignature")))
    }),
    ("a signer among the non-signers", |case, rng| {
        let (signer, _) = case.signers.choose(rng)?;
        let error = if case.signers.len() == 1 { "NoSigners" } else { "InvalidSignature" };
        Some((case.with_non_signer(signer.contract_key.encode()), Err(error)))
    }),
    ("a non-signer twice", |case, rng| {
        let twice = case.question.non_signers.choose(rng)?;
        Some((case.with_non_signer(twice.clone()), Err("NonSignersNotAscending")))
    }),
    ("non-signers out of order", |case, rng| {
        let mut question = case.question.clone();
        let last = question.non_signers.len().checked_sub(2)?;
        let at = rng.random_range(0..=last);
        question.non_signers.swap(at, at + 1);
        Some((question, Err("NonSignersNotAscending")))
    }),
    ("an unknown non-signer", |case, rng| {
        let key = secret(case.scene.curve(), rng).contract_key().encode();
        Some((case.with_non_signer(key), Err("UnknownNonSigner")))
    }),
    ("the identity among the non-signers", |case, _| {
        let length = case.scene.operators.all()[0].contract_key.encode().len();
        Some((case.with_non_signer(vec![0; length].into()), Err("UnknownNonSigner")))
    }),
    ("a second encoding of a signer's key among the non-signers", |case, rng| {
        let (signer, _) = case.signers.choose(rng)?;
        let key = second_encoding(case.scene.curve(), &signer.contract_key.encode(), rng);
        Some((case.with_non_signer(key), Err(by_curve(case, "UnknownNonSigner", "InvalidEncoding"))))
    }),
    ("a quorum dropped", |case, rng| {
        let mut question = case.question.clone();
        question.quorums.remove(rng.random_range(0..question.quorums.len()));
        let error = if question.quorums.is_empty() { "NoQuorums" } else { "InvalidSignature" };
        Some((question, Err(error)))
    }),
    ("a quorum added", |case, _| {
        let mut question = case.question.clone();
        let free = |number: &u8| !question.quorums.contains(number);
        let layout = &case.scene.enrolled.layout;
        let added = layout.quorums.iter().copied().find(free);
        let verdict = match added {
            Some(number) => {
                let position = case.scene.operators.quorum_position(number)?;
                let signs = |operator: &&Operator| {
                    operator.stakes[position] != Stake::default()
                        && !question.non_signers.contains(&operator.contract_key.encode())
                };
                // Skip the case if no signer has stake in the added quorum: the contract then accepts the certificate,
                // with a signed stake of 0.
                case.scene.operators.all().iter().find(signs)?;
                Err("InvalidSignature")
            }
            None => Err("EmptyQuorum"),
        };
        question.quorums.push(added.or_else(|| (0..=u8::MAX).find(free))?);
        question.quorums.sort_unstable();
        Some((question, verdict))
    }),
    ("a quorum twice, or out of order", |case, rng| {
        let mut question = case.question.clone();
        match question.quorums.len() {
            1 => question.quorums.push(question.quorums[0]),
            _ if rng.random::<bool>() => question.quorums.reverse(),
            _ => question.quorums.insert(0, question.quorums[0]),
        }
        Some((question, Err("QuorumsNotAscending")))
    }),
    ("a reference block before the stakes changed", |case, _| {
        let block = case.scene.enrolled.before.number.try_into().ok()?;
        Some((Question { block, ..case.question.clone() }, case.verdict_before()))
    }),
    ("a reference block before there were stakes", |case, _| {
        Some((Question { block: 0, ..case.question.clone() }, Err("EmptyQuorum")))
    }),
    ("a reference block that is not in the past", |case, rng| {
        let head: u32 = case.scene.enrolled.head.number.try_into().ok()?;
        let block = *[head, head + 1, u32::MAX].choose(rng)?;
        Some((Question { block, ..case.question.clone() }, Err("InvalidReferenceBlock")))
    }),
];

fn by_curve<T>(case: &Case<'_>, bn254: T, bls12381: T) -> T {
    match case.scene.curve() {
        Curve::Bn254 => bn254,
        Curve::Bls12381 => bls12381,
    }
}

fn modulus(curve: Curve) -> Vec<u8> {
    let decimal_free = match curve {
        Curve::Bn254 => "30644e72e131a029b85045b68181585d97816a916871ca8d3c208c16d87cfd47",
        Curve::Bls12381 => {
            "1a0111ea397fe69a4b1ba7b6434bacd764774b84f38512bf6730d2a0f6b0f6241eabfffeb153ffffb9feffffffffaaab"
        }
    };
    alloy_primitives::hex::decode(decimal_free).unwrap()
}

/// Adds or subtracts two numbers of the same length, byte by byte.
fn by_digits(a: &[u8], b: &[u8], operation: fn(i32, i32) -> i32) -> Vec<u8> {
    let mut carry = 0;
    let mut digits = Vec::new();
    for (a, b) in a.iter().zip(b).rev() {
        let digit = operation(i32::from(*a), i32::from(*b)) + carry;
        digits.push(u8::try_from(digit.rem_euclid(256)).unwrap());
        carry = digit.div_euclid(256);
    }
    assert_eq!(carry, 0);
    digits.into_iter().rev().collect()
}

/// Negates a point.
fn negated(curve: Curve, point: &[u8]) -> Bytes {
    let (x, y) = point.split_at(point.len() / 2);
    let y = numbers(curve, y).flat_map(|number| by_digits(&modulus(curve), number, |a, b| a - b));
    x.iter().copied().chain(y).collect::<Vec<u8>>().into()
}

/// Adds the modulus to one coordinate of a point.
fn second_encoding(curve: Curve, point: &[u8], rng: &mut StdRng) -> Bytes {
    let mut parts: Vec<Vec<u8>> = numbers(curve, point).map(<[u8]>::to_vec).collect();
    let part = rng.random_range(0..parts.len());
    parts[part] = by_digits(&parts[part], &modulus(curve), |a, b| a + b);
    parts.concat().into()
}

/// Returns a point on BLS12-381's second curve that is outside G2, as almost all points are.
fn outside_the_group() -> Bytes {
    let mut compressed = [0; 96];
    compressed[0] = 0x80;
    let point = (1..=u8::MAX).find_map(|x| {
        compressed[95] = x;
        blst::min_pk::Signature::uncompress(&compressed).ok()
    });
    let point = point.unwrap();
    assert!(!point.subgroup_check());
    Bytes::copy_from_slice(&point.serialize())
}

fn seed() -> u64 {
    let seed = std::env::var("EIGENSHIFT_TEST_SEED").map_or(1, |text| text.parse().unwrap());
    println!("EIGENSHIFT_TEST_SEED={seed}");
    seed
}

/// Draws layouts of the given sizes, and starts a chain on which all their operators have funds.
async fn world_of(curve: Curve, sizes: &[usize], seed: u64) -> (World, Vec<Layout>) {
    let draw = |(number, size): (u64, &usize)| {
        let seed = seed.wrapping_add(number);
        // The layouts have one, two and three quorums in turn.
        let quorums = usize::try_from(number % 3).unwrap() + 1;
        Layout::draw(curve, *size, quorums, seed)
    };
    let layouts: Vec<Layout> = (0..).zip(sizes).map(draw).collect();
    let world = World::embedded_with(Blocks::OnDemand, layouts.iter().flat_map(Layout::accounts)).await;
    (world, layouts)
}

/// Checks `cases` certificates of each layout. Tries all defects in every `tampered`-th certificate.
async fn the_contract_agrees(curve: Curve, sizes: &[usize], cases: usize, tampered: usize) {
    let seed = seed();
    let started = Instant::now();
    let mut rng = StdRng::seed_from_u64(seed);
    let (world, layouts) = world_of(curve, sizes, seed).await;
    let mut taken = 0;
    let mut setting_up = started.elapsed();
    let mut tamperings = BTreeMap::new();
    for layout in layouts {
        let begun = Instant::now();
        let scene = Scene::set(&world, layout).await;
        setting_up += begun.elapsed();
        for number in 0..cases {
            let case = scene.certify(&mut rng);
            let verdict = ask(&world, &scene.enrolled, &case.question).await;
            let about = |what: &str, question: &Question| {
                format!("{what}, case {number} of {:?}\n{question:?}\n{:?}", scene.enrolled, case.quorums)
            };
            assert_eq!(verdict, Ok(case.stakes()), "{}", about("nothing is wrong", &case.question));
            taken += 1;
            if number % tampered != 0 {
                continue;
            }
            let verdict = ask_with_proof(&world, &scene.enrolled, &case.question, case.proof.clone()).await;
            assert_eq!(verdict, Ok(case.stakes()), "{}", about("the proof", &case.question));
            for (what, tamper) in TAMPERINGS {
                let Some((question, expected)) = tamper(&case, &mut rng) else { continue };
                let verdict = ask(&world, &scene.enrolled, &question).await;
                assert_eq!(verdict, expected, "{}", about(what, &question));
                *tamperings.entry(what).or_insert(0) += 1;
            }
        }
    }
    let wrong: usize = tamperings.values().sum();
    let took = started.elapsed();
    println!("{curve}: {taken} taken, {wrong} tampered with; {took:.1?}, of which {setting_up:.1?} to set up");
    let of_the_other = match curve {
        Curve::Bn254 => vec!["a signature outside the group"],
        Curve::Bls12381 => vec!["another key in G2", "a key in G2 off the curve"],
    };
    for (what, _) in TAMPERINGS.iter().filter(|(what, _)| !of_the_other.contains(what)) {
        let times = tamperings.get(what).copied().unwrap_or_default();
        println!("{times:6} {what}");
        assert!(times > 0, "{what} was never tried");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_every_certificate_over_bn254_is_accepted_and_no_tampered_one() {
    let sizes = [1, 2, 3, 50, 5, 20, 8, 35, 13, 50, 27, 10];
    the_contract_agrees(Curve::Bn254, &sizes, 26, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_of_small_sets_over_bn254_are_accepted_and_no_tampered_one() {
    the_contract_agrees(Curve::Bn254, &[1, 3, 12, 7, 5, 8], 13, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_certificate_over_bls12381_is_accepted_and_no_tampered_one() {
    the_contract_agrees(Curve::Bls12381, &[1, 3, 50, 12, 30, 7], 13, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_set_from_the_registry_equals_the_one_assembled_from_records() {
    let seed = seed();
    for curve in [Curve::Bn254, Curve::Bls12381] {
        let (world, layouts) = world_of(curve, &[1, 9, 24], seed).await;
        for layout in layouts {
            let enrolled = layout.enrol(&world).await;
            let layout = &enrolled.layout;
            let gone = layout.members[0].wallet.address();
            for (block, stakes_at) in [
                (enrolled.before, (|member| &member.before) as fn(&Member) -> &Vec<Stake>),
                (enrolled.reference, |member| &member.stakes),
                (enrolled.head, |member| &member.after),
            ] {
                let mut subsets = vec![layout.quorums.clone()];
                subsets.extend(layout.quorums.iter().map(|number| vec![*number]));
                for quorums in subsets {
                    let in_subset = |member: &Member| {
                        let stakes = layout.quorums.iter().zip(stakes_at(member));
                        let stakes = stakes.filter(|(number, _)| quorums.contains(number)).map(|(_, stake)| *stake);
                        let left = block == enrolled.head && member.wallet.address() == gone;
                        let stakes: Vec<Stake> = if left { Vec::new() } else { stakes.collect() };
                        let any = stakes.iter().any(|stake| *stake != Stake::default());
                        any.then(|| member.record(stakes))
                    };
                    let records: Vec<_> = layout.members.iter().filter_map(in_subset).collect();
                    let read =
                        registry::operators(world.chain(), enrolled.registry.into(), curve, &quorums, block).await;
                    let read = read.unwrap();
                    if records.is_empty() {
                        assert_eq!(read.operators, [], "{enrolled:?}");
                        let identity = ContractKey::weighted_sum(curve, []).encode();
                        assert!(read.quorums.iter().all(|quorum| quorum.aggregate_g1 == identity));
                        continue;
                    }
                    let assembled = assemble(block, &quorums, records).unwrap();
                    assert_eq!(read, assembled, "quorums {quorums:?} at {block:?} of {enrolled:?}");
                }
            }
        }
    }
}

/// Returns the name of the error with which the contract refuses a transaction. None if it accepts.
async fn refusal(world: &World, wallet: &Wallet, request: &TransactionRequest) -> Option<&'static str> {
    match world.prepare(wallet, request, 0).await {
        Ok(_) => None,
        Err(Error::Reverted(data)) => Some(error_name(&data)),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_registered_once_and_only_with_its_secret() {
    for curve in [Curve::Bn254, Curve::Bls12381] {
        let world = World::embedded(Blocks::OnDemand).await;
        let first = &world.owner;
        let second = &world.other;
        let registry = deploy(&world, curve).await;
        let at = world.head().await.hash;
        let [own, other] = [5, 6].map(|byte| SecretKey::from_bytes(curve, &[byte; 32]).unwrap());
        let request = async |wallet, secret| registration(&world, registry, wallet, secret, at).await;
        let made = |proof: &SecretKey, digest: B256, key: &SecretKey| {
            let calldata =
                registry::register_calldata(&proof.sign(digest), &key.contract_key(), &key.public_key()).unwrap();
            TransactionRequest::call(registry, calldata)
        };

        let wanted = request(first, &own).await;
        assert_eq!(refusal(&world, first, &wanted).await, Some("NotAllowed"), "{curve}");
        let allow = registry::allow_calldata(&[first.address(), second.address()]);
        world.batch(vec![(first, TransactionRequest::call(registry, allow))]).await;

        let digest = async |wallet: &Wallet| {
            registry::pubkey_registration_digest(world.chain(), registry, wallet.address(), at).await.unwrap()
        };
        let foreign = digest(second).await;
        let digest = digest(first).await;
        for (what, forged) in [
            ("another key's proof", made(&other, digest, &own)),
            ("a proof for another account", made(&own, foreign, &own)),
            ("a proof over something else", made(&own, B256::ZERO, &own)),
        ] {
            assert_eq!(refusal(&world, first, &forged).await, Some("InvalidProofOfPossession"), "{curve}: {what}");
        }
        if curve == Curve::Bn254 {
            let two = registry::register_calldata(&own.sign(digest), &own.contract_key(), &other.public_key()).unwrap();
            let two = TransactionRequest::call(registry, two);
            assert_eq!(refusal(&world, first, &two).await, Some("InvalidProofOfPossession"));
        }

        world.batch(vec![(first, wanted.clone())]).await;
        assert_eq!(refusal(&world, first, &wanted).await, Some("AlreadyRegistered"), "{curve}");
        assert_eq!(refusal(&world, second, &request(second, &own).await).await, Some("PubkeyTaken"), "{curve}");
        let leave = TransactionRequest::call(registry, registry::deregister_calldata());
        assert_eq!(refusal(&world, second, &leave).await, Some("NotRegistered"), "{curve}");
        world.batch(vec![(first, leave)]).await;
        assert_eq!(
            refusal(&world, second, &request(second, &own).await).await,
            Some("PubkeyTaken"),
            "{curve}: for ever"
        );
        assert_eq!(refusal(&world, first, &request(first, &other).await).await, None, "{curve}: another key");
        world.batch(vec![(first, wanted)]).await;
        let head = world.head().await;
        assert!(registry::is_registered(world.chain(), registry.into(), first.address(), head.hash).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_bls12381_keys_and_proofs_are_refused() {
    let world = World::embedded(Blocks::OnDemand).await;
    let registry = deploy(&world, Curve::Bls12381).await;
    let allow = registry::allow_calldata(&[world.owner.address()]);
    world.batch(vec![(&world.owner, TransactionRequest::call(registry, allow))]).await;
    let secret = SecretKey::from_bytes(Curve::Bls12381, &[5; 32]).unwrap();
    let key = eip2537(&secret.contract_key().encode());
    let at = world.head().await.hash;
    let digest =
        registry::pubkey_registration_digest(world.chain(), registry, world.owner.address(), at).await.unwrap();
    let proof = eip2537(&secret.sign(digest).encode());

    let edited = |bytes: &Bytes, edit: fn(&mut Vec<u8>)| {
        let mut bytes = bytes.to_vec();
        edit(&mut bytes);
        Bytes::from(bytes)
    };
    let with_key = |edit| (proof.clone(), edited(&key, edit));
    let with_proof = |edit| (edited(&proof, edit), key.clone());
    let outside = eip2537(&outside_the_group());
    let cases = [
        ("a correct registration", (proof.clone(), key.clone()), None),
        ("a key with a byte in the padding", with_key(|key| key[15] = 1), Some("InvalidEncoding")),
        ("a key with a coordinate that is too large", with_key(|key| key[64] = 0x80), Some("InvalidEncoding")),
        ("a short key", with_key(|key| key.truncate(127)), Some("InvalidEncoding")),
        ("a long key", with_key(|key| key.push(0)), Some("InvalidEncoding")),
        ("no key", with_key(Vec::clear), Some("InvalidEncoding")),
        ("the identity as key", with_key(|key| key.fill(0)), Some("ZeroPubkey")),
        ("a key off the curve", with_key(|key| key[127] ^= 1), Some("PairingFailed")),
        // The point (0, 2) is on the curve, but has order 3.
        (
            "a key outside the group",
            with_key(|key| {
                key.fill(0);
                key[127] = 2;
            }),
            Some("PairingFailed"),
        ),
        ("a proof with a byte in the padding", with_proof(|proof| proof[64] = 1), Some("InvalidEncoding")),
        ("a short proof", with_proof(|proof| proof.truncate(192)), Some("InvalidEncoding")),
        ("the identity as proof", with_proof(|proof| proof.fill(0)), Some("InvalidProofOfPossession")),
        (
            "imaginary parts first",
            with_proof(|proof| proof.chunks_mut(128).for_each(|pair| pair.rotate_left(64))),
            Some("PairingFailed"),
        ),
        ("a proof outside the group", (outside, key.clone()), Some("PairingFailed")),
    ];
    for (what, (signature, pubkey), expected) in cases {
        let data = bls12381::registerCall { signature, pubkey }.abi_encode();
        let verdict = refusal(&world, &world.owner, &TransactionRequest::call(registry, data)).await;
        assert_eq!(verdict, expected, "{what}");
    }
}

/// Returns the gas of a transaction that only calls `checkSignatures`. It includes the base cost and the calldata.
async fn gas(world: &World, enrolled: &Enrolled, question: &Question) -> u64 {
    let request = TransactionRequest::call(enrolled.registry, question.calldata(enrolled.layout.curve));
    let transaction = world.prepare(&world.owner, &request, 0).await.unwrap();
    let TxEnvelope::Eip1559(signed) = TxEnvelope::decode_2718_exact(&transaction.raw).unwrap() else { panic!() };
    // The gas limit is one and a half times the estimate, plus 100,000.
    (signed.tx().gas_limit - 100_000) * 2 / 3
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_checking_signatures_costs_no_more_gas_than_before() {
    // Each row has the number of quorums, the number of operators, and two cases. Each case has the number of
    // non-signers, the most gas over BN254, and the most gas over BLS12-381, under Osaka.
    let table = [
        (1, 4, [(0, 187_000, 226_000), (1, 205_000, 241_500)]),
        (1, 50, [(0, 187_000, 226_000), (15, 391_500, 451_000)]),
        (3, 50, [(0, 229_500, 278_500), (15, 778_000, 786_000)]),
    ];
    let mut excessive = Vec::new();
    for curve in [Curve::Bn254, Curve::Bls12381] {
        for (quorums, operators, cases) in table {
            let mut layout = Layout::draw(curve, operators, quorums, 7);
            for member in &mut layout.members {
                member.stakes.fill(Stake::from(100));
            }
            let world = World::embedded_with(Blocks::OnDemand, layout.accounts()).await;
            let scene = Scene::set(&world, layout).await;
            let all = &scene.enrolled.layout.quorums;
            let mut rng = StdRng::seed_from_u64(7);
            for (absent, most_bn254, most_bls12381) in cases {
                let case = scene.certify_as(all, |position| position >= absent, &mut rng).unwrap();
                assert_eq!(case.question.non_signers.len(), absent);
                let used = gas(&world, &scene.enrolled, &case.question).await;
                let what = format!("{curve}, {quorums} quorums, {absent} of {operators} absent: {used} gas");
                println!("{what}");
                excessive.extend((used > by_curve(&case, most_bn254, most_bls12381)).then_some(what));
            }
        }
    }
    assert!(excessive.is_empty(), "{excessive:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proof_for_this_projects_registry_verifies_over_both_curves() {
    for curve in [Curve::Bn254, Curve::Bls12381] {
        let mut rng = StdRng::seed_from_u64(seed());
        let (world, mut layouts) = world_of(curve, &[4], seed()).await;
        let scene = Scene::set(&world, layouts.remove(0)).await;
        let case = scene.certify(&mut rng);
        let proof = Proof {
            registry: scene.enrolled.registry.into(),
            quorums: &case.quorums.numbers,
            reference: scene.enrolled.reference,
            table_time: None,
            message: case.question.digest,
            bytes: &case.proof,
        };
        assert_only_untampered_verifies(world.chain(), proof, &case.stakes()).await;
    }
}
