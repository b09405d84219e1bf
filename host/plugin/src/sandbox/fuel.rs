//! Fuel costs of instructions, for the cluster setting `fuel-schedule` = `wasmtime-48`.
//!
//! Nodes with different costs would run out of fuel on different tasks. So the costs are pinned here, and a wasmtime
//! upgrade does not change them.

use wasmtime::{OperatorCost, VariableOperatorCost};

/// Returns the fuel that an instruction costs. Its operands do not matter.
const fn cost(name: &[u8]) -> u8 {
    match name {
        // These instructions generate little or no machine code.
        b"Nop" | b"Drop" | b"Block" | b"Loop" | b"Unreachable" | b"Return" | b"Else" | b"End" => 0,
        _ => 1,
    }
}

/// Additional cost per byte or element of bulk instructions. Growing memory is free, because the memory limit already bounds it.
const VARIABLE: VariableOperatorCost = VariableOperatorCost {
    memory_copy_per_byte: 1,
    memory_fill_per_byte: 1,
    memory_init_per_byte: 1,
    memory_grow_per_page: 0,
    table_copy_per_element: 1,
    table_fill_per_element: 1,
    table_init_per_element: 1,
    table_grow_per_element: 1,
    array_copy_per_element: 1,
    array_fill_per_element: 1,
    array_new_data_per_element: 1,
    array_init_data_per_element: 1,
    array_new_elem_per_element: 1,
    array_init_elem_per_element: 1,
    array_new_default_per_element: 1,
    array_new_per_element: 1,
};

macro_rules! table {
    ($(@$proposal:ident $operator:ident $({ $($argument:ident: $type:ty),* })? => $visit:ident ($($rest:tt)*))*) => {
        OperatorCost { $($operator: cost(stringify!($operator).as_bytes()),)* variable: VARIABLE }
    };
}

pub(super) const fn costs() -> OperatorCost {
    wasmparser::for_each_operator!(table)
}
