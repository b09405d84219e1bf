//! The constructor arguments that need not be given, because the parameters' names tell them.

use alloy_json_abi::{JsonAbi, Param};

/// In lower case and without underscores.
const CHECKER_NAMES: [&str; 4] = ["checker", "certificatechecker", "registry", "operatorregistry"];
const OWNER_NAMES: [&str; 3] = ["owner", "initialowner", "firstowner"];

/// Returns `checker` or `owner` for each of the constructor's parameters, or `None` if it takes anything else.
pub fn infer_arguments<T: Copy>(abi: &JsonAbi, checker: T, owner: T) -> Option<Vec<T>> {
    let infer = |param: &Param| {
        let name = param.name.replace('_', "").to_lowercase();
        match param.ty.as_str() {
            "address" if CHECKER_NAMES.contains(&name.as_str()) => Some(checker),
            "address" if OWNER_NAMES.contains(&name.as_str()) => Some(owner),
            _ => None,
        }
    };
    abi.constructor.iter().flat_map(|constructor| &constructor.inputs).map(infer).collect()
}
