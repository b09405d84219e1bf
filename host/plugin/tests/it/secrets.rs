//! Secrets: which callbacks get them, and that no log line or error contains one.

use eigenshift_plugin::{Grants, Import, LoadError, Plugin, SecretValue, Secrets, TenantOptions};
use eigenshift_testing::sandbox::fixtures::{chain, host, peer, task};
use eigenshift_testing::sandbox::guest::{
    ANSWER, DIGEST, Guest, IMPORT_LOG, IMPORT_SECRETS, KEY, SCRATCH, SECRETS, manifest, result,
};
use eigenshift_types::Bytes;
use eigenshift_types::logic::{CallError, PeerResponse, ProcessError};

use crate::lines;

const VALUE: &str = "s3cr3t-value-of-the-operator";
/// Address in the guest's memory to which imported functions write their results.
const OUT: u32 = 8192;
/// Address and length of the secret's name.
const NAME: (u32, usize) = (9000, 7);

fn secrets(values: &[(&str, &str)]) -> Secrets {
    let value = |text: &str| SecretValue::new(text.as_bytes().to_vec()).unwrap();
    values.iter().map(|(name, text)| ((*name).to_owned(), value(text))).collect()
}

/// Returns guest code that reveals the secret. It sets `$at` and `$len` to the address and length of the secret. If the
/// secret cannot be opened, they point to one character: the number of the error's case.
fn reveal() -> String {
    format!(
        "(local $at i32) (local $len i32)
         (call $secret_open (i32.const {name}) (i32.const {len}) (i32.const {OUT}))
         (if (i32.load8_u (i32.const {OUT}))
           (then
             (i32.store8 (i32.const 9100) (i32.add (i32.const 48) (i32.load8_u (i32.const {first}))))
             (local.set $at (i32.const 9100)) (local.set $len (i32.const 1)))
           (else
             (call $secret_reveal (i32.load (i32.const {first})) (i32.const {OUT}))
             (if (i32.load8_u (i32.const {OUT}))
               (then (local.set $at (i32.load (i32.const {second}))) (local.set $len (i32.load (i32.const {third}))))
               (else (local.set $at (i32.load (i32.const {first}))) (local.set $len (i32.load (i32.const {second})))))))",
        name = NAME.0,
        len = NAME.1,
        first = OUT + 4,
        second = OUT + 8,
        third = OUT + 12,
    )
}

/// Returns guest code that writes `$at` and `$len` to this address.
fn put(at: u32) -> String {
    format!("(i32.store (i32.const {at}) (local.get $at)) (i32.store (i32.const {}) (local.get $len))", at + 4)
}

/// Returns a guest that reveals the secret in every callback and returns it, or the number of the error's case.
fn revealing() -> Guest {
    let s = SCRATCH;
    let mut guest = Guest { imports: format!("{IMPORT_SECRETS}{IMPORT_LOG}"), ..Guest::default() };
    guest.extra = format!("(data (i32.const {}) \"api-key\")", NAME.0);
    guest.world.push_str(&format!("import {SECRETS};"));
    guest.body("describe", &format!("{} {} (i32.const 16)", reveal(), put(16)));
    guest.body("on-task-request", &format!("{} {} {}", reveal(), result(&[0, s + 12, 1, 0, 0]), put(s + 12)));
    let signed = result(&[0, s + 12, 1, KEY, 1, 0, 0, DIGEST, 32, ANSWER, 0]);
    guest.body("on-submit-task-to-leader", &format!("{} {signed} {}", reveal(), put(s + 20)));
    let counted = result(&[0, 7, 0, 0, DIGEST, 32]);
    guest.body("on-leader-process-task-response", &format!("{} {counted} {}", reveal(), put(s + 8)));
    guest.manifest = manifest("imports = [\"secrets\", \"log\"]\nsecrets = [\"api-key\"]", "");
    guest
}

async fn load(guest: &Guest, provided: Secrets) -> Result<Plugin, LoadError> {
    let host = host();
    let tenant = host.tenant_with(TenantOptions { secrets: provided, ..TenantOptions::default() });
    host.load_for(&tenant, guest.bundle(), &Grants::all()).await
}

#[tokio::test]
async fn only_the_callback_that_may_use_secrets_gets_one() {
    let plugin = load(&revealing(), secrets(&[("api-key", VALUE), ("other", "never listed")])).await.unwrap();
    assert_eq!(plugin.on_task_request(&task(), chain()).await.unwrap(), [Bytes::from_static(VALUE.as_bytes())]);
    assert_eq!(plugin.totals().secrets_revealed, 1);
    // `0` is the error `access-denied`.
    assert_eq!(plugin.descriptor().name, "0");
    assert_eq!(plugin.on_submit_task_to_leader(&task(), &[]).await.unwrap()[0].payload[..], *b"0");
    let counted = plugin.on_leader_process_task_response(&task(), &peer()).await.unwrap();
    assert_eq!(counted.key.as_bytes()[..], *b"0");
    assert_eq!(plugin.totals().secrets_revealed, 1);
}

#[tokio::test]
async fn the_audit_trail_has_one_line_for_each_secret_and_call() {
    lines::keep();
    let mut guest = revealing();
    guest.extra = format!("(data (i32.const {}) \"audited\")", NAME.0);
    guest.manifest = manifest("imports = [\"secrets\", \"log\"]\nsecrets = [\"audited\"]", "");
    let again = reveal().replace("(local $at i32) (local $len i32)", "");
    let s = SCRATCH;
    guest.body("on-task-request", &format!("{}{again}{} {}", reveal(), result(&[0, s + 12, 1, 0, 0]), put(s + 12)));
    let plugin = load(&guest, secrets(&[("audited", VALUE)])).await.unwrap();
    for _ in 0..2 {
        plugin.on_task_request(&task(), chain()).await.unwrap();
    }
    let revealed = lines::with("secret-revealed").into_iter().filter(|line| line.contains("name=\"audited\"")).count();
    assert_eq!((plugin.totals().secrets_revealed, revealed), (4, 2));
}

#[tokio::test]
async fn a_plugin_finds_only_the_secrets_of_its_manifest() {
    let mut guest = revealing();
    guest.extra = format!("(data (i32.const {}) \"other-1\")", NAME.0);
    let plugin = load(&guest, secrets(&[("api-key", VALUE), ("other-1", "never listed")])).await.unwrap();
    assert_eq!(plugin.on_task_request(&task(), chain()).await.unwrap()[0][..], *b"1", "no-such-secret");
    let mut guest = revealing();
    guest.manifest = manifest("imports = [\"log\"]", "");
    let plugin = load(&guest, secrets(&[("api-key", VALUE)])).await.unwrap();
    assert_eq!(plugin.on_task_request(&task(), chain()).await.unwrap()[0][..], *b"0");
}

#[tokio::test]
async fn a_bundle_with_a_missing_secret_is_refused_by_name() {
    let error = load(&revealing(), secrets(&[("api-kez", VALUE)])).await.unwrap_err();
    assert_eq!(error, LoadError::SecretMissing { name: "api-key".to_owned() });
    assert_eq!(error.code(), "secret-missing");
    let granted = [Import::Log].into_iter().collect();
    let error = host().load(revealing().bundle(), &granted).await.unwrap_err();
    assert_eq!(error, LoadError::ImportNotGranted { import: Import::Secrets });
}

#[test]
fn values_are_limited_in_length_and_never_printed() {
    for len in [0, 7, 4097] {
        let error = SecretValue::new(vec![b'x'; len]).map(drop).unwrap_err();
        assert!(error.to_string().contains(&len.to_string()), "{error}");
    }
    let options = TenantOptions { secrets: secrets(&[("api-key", VALUE)]), ..TenantOptions::default() };
    let printed = format!("{options:?}");
    assert!(printed.contains("api-key") && !printed.contains("s3cr3t"), "{printed}");
}

#[tokio::test]
async fn no_text_from_a_guest_contains_a_secret() {
    lines::keep();
    let s = SCRATCH;
    let log = "(call $emit (i32.const 4) (local.get $at) (local.get $len))";
    let provided = || secrets(&[("api-key", VALUE)]);
    // The guest logs the secret, and then returns it in the text of each kind of error.
    for case in [1, 2, 3] {
        let mut guest = revealing();
        let error = format!("{} {log} {} {}", reveal(), result(&[1, case, 0, 0]), put(s + 8));
        guest.body("on-task-request", &error);
        let plugin = load(&guest, provided()).await.unwrap();
        let error = plugin.on_task_request(&task(), chain()).await.unwrap_err();
        assert!(error.to_string().contains("[redacted]") && !error.to_string().contains("s3cr3t"), "{error}");
        assert_eq!(plugin.totals().log_lines, 1);
    }
    // The guest returns an invalid result, and the engine writes the error's text.
    let mut guest = revealing();
    guest.body("on-task-request", &format!("{} {} {}", reveal(), result(&[0, s + 12, 7, 0, 0]), put(s + 12)));
    let error = load(&guest, provided()).await.unwrap().on_task_request(&task(), chain()).await.unwrap_err();
    assert!(matches!(&error, CallError::BadOutput(text) if !text.contains("s3cr3t")), "{error}");

    // A rejection whose message and code contain the secret.
    let mut guest = Guest { manifest: revealing().manifest, ..Guest::default() };
    let body = format!(
        "{} (i64.store (i32.const {}) (i64.load offset=72 (local.get 0)))
         (i64.store (i32.const {}) (i64.load offset=72 (local.get 0)))",
        result(&[1, 0, 0, 0, 0]),
        s + 4,
        s + 12
    );
    guest.body("on-leader-process-task-response", &body);
    let plugin = load(&guest, provided()).await.unwrap();
    let response = PeerResponse { payload: Bytes::from_static(VALUE.as_bytes()), ..peer() };
    let error = plugin.on_leader_process_task_response(&task(), &response).await.unwrap_err();
    assert_eq!(error, ProcessError::Rejected { code: "rejected".into(), message: "[redacted]".into() });

    assert!(lines::with("[redacted]").len() >= 3, "the lines of the guest");
    assert_eq!(lines::with("s3cr3t"), Vec::<String>::new());
}
