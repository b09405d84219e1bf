//! Measure how long mcl takes to check a BN254 signature under a prepared key. `cargo xtask bench mcl` prints it, to
//! compare with `bn254_verify_prepared_us`.

use std::time::Instant;

use mcl_rust::{CurveType, Fr, G1, G2, GT, final_exp, init};

const RUNS: usize = 101;

/// The generator of G2, as the contracts have it.
const G2_GENERATOR: &str = "1 \
    10857046999023057135944570762232829481370756359578518086990519993285655852781 \
    11559732032986387107991004021392285783925812861821192530917403151452391805634 \
    8495653923123431417604973247489272438418190587263600148770280649306958101930 \
    4082367875863433681332203403145435568316851327593401208105741076214120093531";

// The Rust crate does not expose functions for prepared points, but the C++ library that it bundles does.
unsafe extern "C" {
    fn mclBn_getUint64NumToPrecompute() -> i32;
    fn mclBn_precomputeG2(lines: *mut u64, point: *const G2);
    fn mclBn_precomputedMillerLoop2(
        product: *mut GT,
        first: *const G1,
        first_lines: *const u64,
        second: *const G1,
        second_lines: *const u64,
    );
}

fn prepared(point: &G2) -> Vec<u64> {
    // SAFETY: the buffer has the size that the library reports.
    unsafe {
        let mut lines = vec![0; usize::try_from(mclBn_getUint64NumToPrecompute()).expect("a length")];
        mclBn_precomputeG2(lines.as_mut_ptr(), point);
        lines
    }
}

fn main() {
    assert!(init(CurveType::SNARK), "mcl cannot use the curve");
    let number = |text| Fr::from_str(text, 10).expect("a number");
    let generator = G2::from_str(G2_GENERATOR, 10).expect("a point");
    let secret = number("12345678901234567890123456789012345678901234567890");
    let mut hash = G1::zero();
    let mut signature = G1::zero();
    let mut key = G2::zero();
    let mut negated = G2::zero();
    G1::mul(&mut hash, &G1::from_str("1 1 2", 10).expect("a point"), &number("98765432109876543210987654321"));
    G1::mul(&mut signature, &hash.clone(), &secret);
    G2::mul(&mut key, &generator, &secret);
    G2::neg(&mut negated, &generator);
    for point in [&mut hash, &mut signature] {
        G1::normalize(point, &point.clone());
    }
    let key = prepared(&key);
    let negated = prepared(&negated);

    let mut times: Vec<f64> = (0..RUNS)
        .map(|_| {
            let start = Instant::now();
            let mut product = GT::zero();
            let mut result = GT::zero();
            // SAFETY: the lines were made for this function.
            unsafe { mclBn_precomputedMillerLoop2(&mut product, &hash, key.as_ptr(), &signature, negated.as_ptr()) };
            final_exp(&mut result, &product);
            assert!(result.is_one(), "the signature is valid");
            start.elapsed().as_secs_f64() * 1e6
        })
        .collect();
    times.sort_by(f64::total_cmp);
    println!("ref_mcl_bn254_prepared_us {:.1} us", times[RUNS / 2]);
}
