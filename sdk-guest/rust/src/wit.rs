//! Bindings that are generated from `wit`, with one module for each world. Every optional interface has its own
//! world: a component exports an interface only when the plugin calls the `export_component!` of its world. The module
//! `lifecycle` has the common types, and the other modules use them.
#![allow(missing_docs, reason = "generated; the WIT package holds the documentation")]
#![allow(unsafe_code, reason = "the canonical ABI is made of raw memory; wit-bindgen generates it")]
#![allow(clippy::all, unused_qualifications, reason = "generated")]

pub mod lifecycle {
    wit_bindgen::generate!({
        path: "../../wit/v0.1",
        world: "avs-plugin",
        export_macro_name: "export_component",
        pub_export_macro: true,
        generate_all,
    });
}

pub mod task_source {
    wit_bindgen::generate!({
        path: "../../wit/v0.1",
        world: "with-task-source",
        export_macro_name: "export_component",
        pub_export_macro: true,
        with: {
            "eigenshift:avs/types@0.1.0": crate::wit::lifecycle::eigenshift::avs::types,
            "eigenshift:avs/chain@0.1.0": crate::wit::lifecycle::eigenshift::avs::chain,
            "eigenshift:avs/log@0.1.0": crate::wit::lifecycle::eigenshift::avs::log,
        },
    });
}

pub mod task_submission {
    wit_bindgen::generate!({
        path: "../../wit/v0.1",
        world: "with-task-submission",
        export_macro_name: "export_component",
        pub_export_macro: true,
        with: {
            "eigenshift:avs/types@0.1.0": crate::wit::lifecycle::eigenshift::avs::types,
            "eigenshift:avs/chain@0.1.0": crate::wit::lifecycle::eigenshift::avs::chain,
            "eigenshift:avs/log@0.1.0": crate::wit::lifecycle::eigenshift::avs::log,
        },
    });
}

pub mod rotation {
    wit_bindgen::generate!({
        path: "../../wit/v0.1",
        world: "with-rotation",
        export_macro_name: "export_component",
        pub_export_macro: true,
        with: {
            "eigenshift:avs/types@0.1.0": crate::wit::lifecycle::eigenshift::avs::types,
        },
    });
}

pub mod operator_directory {
    wit_bindgen::generate!({
        path: "../../wit/v0.1",
        world: "with-operator-directory",
        export_macro_name: "export_component",
        pub_export_macro: true,
        with: {
            "eigenshift:avs/types@0.1.0": crate::wit::lifecycle::eigenshift::avs::types,
            "eigenshift:avs/chain@0.1.0": crate::wit::lifecycle::eigenshift::avs::chain,
            "eigenshift:avs/log@0.1.0": crate::wit::lifecycle::eigenshift::avs::log,
        },
    });
}

pub mod observer {
    wit_bindgen::generate!({
        path: ["../../wit/v0.1", "../../wit/observation-v0.1"],
        world: "eigenshift:observation/with-observer@0.1.0",
        export_macro_name: "export_component",
        pub_export_macro: true,
        with: {
            "eigenshift:avs/types@0.1.0": crate::wit::lifecycle::eigenshift::avs::types,
        },
        generate_all,
    });
}

pub mod source_chains {
    wit_bindgen::generate!({
        path: ["../../wit/v0.1", "../../wit/chains-v0.1"],
        inline: "
            package eigenshift:guest-chains;

            world source-chains {
                import eigenshift:chains/reader@0.1.0;
            }
        ",
        with: {
            "eigenshift:avs/types@0.1.0": crate::wit::lifecycle::eigenshift::avs::types,
            "eigenshift:avs/chain@0.1.0": crate::wit::lifecycle::eigenshift::avs::chain,
        },
        generate_all,
    });
}

/// `events` of `wit/chains-v0.1`, with copies of the types that it takes from `task-source`. A world with the original would have to export
/// `task-source` too, and wit-bindgen cannot export one interface from two worlds of a crate: their macros have the same name. Component
/// types are structural, so the host sees no difference.
pub mod chain_events {
    wit_bindgen::generate!({
        path: "../../wit/v0.1",
        inline: "
            package eigenshift:chains@0.1.0;

            interface events {
                use eigenshift:avs/types@0.1.0.{service, block-id, event-log, transaction};

                record new-task { index: option<u32>, request: list<u8>, keys-expected: u32 }
                variant plan { create(new-task), transact(transaction), ignore(string) }
                variant source-error { retry-after-ms(u32), invalid-trigger(string), other(string) }

                on-chain-event: func(service: service, block: block-id, chain-id: u64, event: event-log) -> result<plan, source-error>;
            }

            world with-chain-events {
                export events;
            }
        ",
        export_macro_name: "export_component",
        pub_export_macro: true,
        with: {
            "eigenshift:avs/types@0.1.0": crate::wit::lifecycle::eigenshift::avs::types,
        },
        generate_all,
    });
}

/// Configuration, and the imports that only `on-task-request` and `observe` may use.
pub mod outside {
    wit_bindgen::generate!({
        // A package must come after those that it refers to.
        path: [
            "../../wit/deps/io",
            "../../wit/deps/clocks",
            "../../wit/deps/random",
            "../../wit/deps/filesystem",
            "../../wit/deps/sockets",
            "../../wit/deps/cli",
            "../../wit/deps/http",
            "../../wit/deps/config",
            "../../wit/deps/keyvalue",
            "../../wit/deps/secrets",
        ],
        inline: "
            package eigenshift:guest;

            world outside {
                import wasi:http/outgoing-handler@0.2.12;
                import wasi:config/store@0.2.0-rc.1;
                import wasi:keyvalue/store@0.2.0-draft2;
                import wasi:keyvalue/atomics@0.2.0-draft2;
                import eigenshift:secrets/store@0.1.0;
            }
        ",
        generate_all,
    });
}

pub mod shared_state {
    wit_bindgen::generate!({
        path: ["../../wit/v0.1", "../../wit/state-v0.1"],
        world: "eigenshift:state/with-state@0.1.0",
        export_macro_name: "export_component",
        pub_export_macro: true,
        with: {
            "eigenshift:avs/types@0.1.0": crate::wit::lifecycle::eigenshift::avs::types,
        },
        generate_all,
    });
}
