//! Configure the wasmtime engine. A comment gives the reason for each setting.

use std::hash::{Hash, Hasher};
use std::num::NonZeroUsize;

use eigenshift_types::B256;
use sha2::{Digest, Sha256};
use wasmtime::{Config, Enabled, Engine, InstanceAllocationStrategy, OptLevel, PoolingAllocationConfig, Strategy};

use super::fuel;
use crate::limits::{MAX_CORE_INSTANCES, MAX_MEMORIES, MAX_TABLES};

/// Maximum number of elements in one table. The largest guests measured (Python) have 7,711.
const MAX_TABLE_ELEMENTS: usize = 20_000;

fn pool(slots: u32, max_memory_bytes: usize) -> PoolingAllocationConfig {
    let mut pool = PoolingAllocationConfig::new();
    // wasmtime fails a call when the pool is full. That never happens: the budget admits no more calls than there are
    // slots here, and `inspect` refuses components that need more than one slot has.
    pool.total_component_instances(slots);
    pool.total_stacks(slots);
    pool.max_core_instances_per_component(MAX_CORE_INSTANCES);
    pool.total_core_instances(slots.saturating_mul(MAX_CORE_INSTANCES));
    pool.max_memories_per_component(MAX_MEMORIES);
    pool.total_memories(slots.saturating_mul(MAX_MEMORIES));
    pool.max_tables_per_component(MAX_TABLES);
    pool.max_tables_per_module(MAX_TABLES);
    pool.total_tables(slots.saturating_mul(MAX_TABLES));
    pool.table_elements(MAX_TABLE_ELEMENTS);
    // Memory for wasmtime's own data about one component instance. Components with an interpreter need a lot.
    pool.max_component_instance_size(16 * 1024 * 1024);
    // Reserve only what a manifest may ask for, instead of 4 GiB for each memory.
    pool.max_memory_size(max_memory_bytes);
    // Keep the memory that a small guest has used, and fill it with zeros, instead of returning it to the system. That
    // saves page faults.
    pool.linear_memory_keep_resident(256 * 1024);
    pool.table_keep_resident(64 * 1024);
    pool.async_stack_keep_resident(32 * 1024);
    // Free slots one by one. If they were freed in batches, a slot could still wait for its batch after the call has ended, and the next
    // call would find the pool full.
    pool.decommit_batch_size(1);
    // The scan would save an interpreter most of its page faults. But it sees only the last guest's size, so pages that it
    // has kept above that stay resident. A plugin could fill every slot that way, outside its budget.
    pool.pagemap_scan(Enabled::No);
    pool
}

/// Returns the settings that decide which machine code is generated and what it does. The engine that runs guests and
/// the engine that only compiles must agree on them.
fn code_settings() -> Config {
    let mut config = Config::new();
    // The optimising compiler: a bundle is compiled once, and its code runs many times.
    config.strategy(Strategy::Cranelift);
    config.cranelift_opt_level(OptLevel::Speed);
    // Initialise memories from copy-on-write images.
    config.memory_init_cow(true);

    // Fuel is deterministic: the same budget ends a call at the same instruction on every operator.
    config.consume_fuel(true);
    config.operator_cost(fuel::costs());
    // Epoch interruption enforces the wall-clock limit, and it lets several guests share a thread.
    config.epoch_interruption(true);
    // The bits of a NaN differ between processors. Canonicalize them, so that all operators compute the same digests.
    config.cranelift_nan_canonicalization(true);
    // Results of relaxed SIMD differ between processors.
    config.wasm_relaxed_simd(false);
    // Plugins need none of these features, and disabling them reduces the attack surface.
    config.wasm_memory64(false);
    config.wasm_multi_memory(false);
    config.wasm_tail_call(false);
    config.wasm_wide_arithmetic(false);
    config.wasm_custom_page_sizes(false);
    config.wasm_gc(false);
    config.gc_support(false);
    config.shared_memory(false);

    // The WIT package has no async functions. Without the bookkeeping for them, a call is two to three times cheaper.
    config.concurrency_support(false);
    // Zero each stack, because another plugin may reuse it later.
    config.async_stack_zeroing(true);
    // A guest and the host functions that it calls share a stack. Host functions can rely on `async_stack_size` minus `max_wasm_stack`.
    // If they overflowed the stack, the process would abort.
    config.max_wasm_stack(512 * 1024);
    config.async_stack_size(2 * 1024 * 1024);

    // A trap's error includes a backtrace of at most 16 frames.
    config.wasm_backtrace_max_frames(NonZeroUsize::new(16));
    config.generate_address_map(true);
    config
}

/// Creates the engine that runs all guests of a host. It reserves address space for all slots at once.
pub(crate) fn for_running(slots: u32, max_memory_bytes: usize) -> wasmtime::Result<Engine> {
    let mut config = code_settings();
    config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool(slots, max_memory_bytes)));
    Engine::new(&config)
}

/// Creates an engine that only compiles; its code runs in the engine of [`for_running`]. It reserves no address space,
/// so it works in a process whose address space is limited.
pub(crate) fn for_compiling() -> wasmtime::Result<Engine> {
    let mut config = code_settings();
    config.allocation_strategy(InstanceAllocationStrategy::OnDemand);
    Engine::new(&config)
}

/// Computes the SHA-256 of a value that only implements [`Hash`].
struct Sha256Hasher(Sha256);

impl Hasher for Sha256Hasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        let digest: [u8; 32] = self.0.clone().finalize().into();
        let [a, b, c, d, e, f, g, h, ..] = digest;
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }
}

/// Returns a hash that is equal for all engines that can run this engine's machine code. It covers wasmtime's full
/// version, every setting that changes code, and the features of this processor. The header in the compiled code has
/// only the major version.
pub(crate) fn identity(engine: &Engine) -> B256 {
    let mut hasher = Sha256Hasher(Sha256::new());
    hasher.write(b"eigenshift engine v1");
    engine.precompile_compatibility_hash().hash(&mut hasher);
    B256::from(<[u8; 32]>::from(hasher.0.finalize()))
}

#[cfg(test)]
mod tests {
    use super::{for_compiling, for_running, identity};

    #[test]
    fn the_engine_that_compiles_makes_code_for_the_one_that_runs() {
        let runs = for_running(1, 1 << 20).unwrap();
        let compiles = for_compiling().unwrap();
        assert_eq!(identity(&runs), identity(&compiles));
        assert_eq!(
            identity(&runs),
            identity(&for_running(2, 1 << 21).unwrap()),
            "how many slots there are changes no code"
        );
        assert_ne!(identity(&runs), identity(&wasmtime::Engine::default()));
    }
}
