#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| eigenshift_testing_fuzz::bls12381_points::check(input));
