//! The listeners' OpenAPI documents. `cargo xtask test openapi` checks a real node against them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use eigenshift_api::{admin, applications, public};
use serde_json::Value;
use utoipa::openapi::OpenApi;

use crate::{TOKEN, admin_router, ask, public_router, refusal, refused};

fn documents() -> [(&'static str, OpenApi); 3] {
    [
        ("admin.json", admin::openapi()),
        ("public.json", public::openapi()),
        ("applications.json", applications::openapi()),
    ]
}

/// Collects the strings under the key `wanted`, at any depth.
fn collect<'a>(value: &'a Value, wanted: &str, found: &mut Vec<&'a str>) {
    found.extend(value.get(wanted).and_then(Value::as_str));
    let members = value.as_object().into_iter().flat_map(|object| object.values());
    for child in members.chain(value.as_array().into_iter().flatten()) {
        collect(child, wanted, found);
    }
}

/// `cargo xtask docs` runs this test with `EIGENSHIFT_WRITE_OPENAPI` to write the documents.
#[test]
fn the_committed_openapi_documents_match_the_handlers() {
    for (file, document) in documents() {
        let text = document.to_pretty_json().unwrap() + "\n";
        if let Some(folder) = std::env::var_os("EIGENSHIFT_WRITE_OPENAPI").map(PathBuf::from) {
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join(file), &text).unwrap();
        }
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/openapi").join(file);
        let committed = std::fs::read_to_string(path).unwrap_or_default();
        assert!(committed == text, "docs/reference/openapi/{file} is out of date: write it with `cargo xtask docs`");
    }
}

#[test]
fn every_reference_resolves_and_operation_ids_are_unique() {
    for (file, document) in documents() {
        let document = serde_json::to_value(document).unwrap();
        let mut references = Vec::new();
        collect(&document, "$ref", &mut references);
        for reference in references {
            assert!(document.pointer(reference.trim_start_matches('#')).is_some(), "{file}: {reference}");
        }
        let mut ids = Vec::new();
        collect(&document, "operationId", &mut ids);
        assert!(!ids.is_empty(), "{file}");
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len(), "{file}: {ids:?}");
    }
}

#[tokio::test]
async fn each_listener_serves_its_own_document_and_the_admin_listener_only_with_the_token() {
    let bearer = format!("Bearer {TOKEN}");
    for (router, document) in [(public_router(), public::openapi()), (admin_router(), admin::openapi())] {
        let (status, body) = ask(router, "GET", "/openapi.json", &[("authorization", bearer.as_str())]).await;
        assert_eq!(status, 200);
        assert!(body == (document.to_pretty_json().unwrap() + "\n").into_bytes(), "{}", document.info.title);
    }
    assert_eq!(refusal(admin_router(), "GET", "/openapi.json", &[]).await, refused(401, "unauthorized"));
}
