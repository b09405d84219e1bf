use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use eigenshift_testing::releases::PREVIOUS;
use tempfile::TempDir;

use super::*;
use crate::author::template::checksums::checksum;
use crate::author::template::{Language, Recipe, Template};

/// A file of the TypeScript SDK that differs in [`old_project`].
const CHANGED: &str = "eigenshift/src/onchain.ts";

/// Unpacks the projects that the previous release has created.
fn released() -> TempDir {
    let temp = tempfile::tempdir().unwrap();
    let archive = PREVIOUS.frozen().join("projects.tar.gz");
    assert!(Command::new("tar").arg("-xzf").arg(archive).current_dir(temp.path()).status().unwrap().success());
    temp
}

fn old_project() -> (TempDir, PathBuf) {
    let temp = released();
    let folder = temp.path().join("js-onchain-observe");
    let record = folder.join(SDK_FOLDER).join(CHECKSUMS_FILE);
    let released_sum = checksum(&fs::read(folder.join(CHANGED)).unwrap());
    fs::write(&record, fs::read_to_string(&record).unwrap().replace(&released_sum, &checksum(b"old\n"))).unwrap();
    fs::write(folder.join(CHANGED), "old\n").unwrap();
    (temp, folder)
}

fn new_project(language: Language) -> TempDir {
    let temp = tempfile::tempdir().unwrap();
    let files = template::project(language, Recipe::of(&[Template::Onchain]).unwrap(), "a");
    crate::author::new::write(temp.path(), &files).unwrap();
    temp
}

fn args(folder: &Path) -> UpdateArgs {
    UpdateArgs { folder: folder.to_owned(), dry_run: false, keep_edits: false, discard_edits: false, no_library: false }
}

fn files(folder: &Path) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if entry.path().is_dir() {
            found.extend(files(&entry.path()).into_iter().map(|(path, text)| (format!("{name}/{path}"), text)));
        } else {
            found.insert(name, fs::read_to_string(entry.path()).unwrap());
        }
    }
    found
}

/// What an update must leave: the author's files, and this release's instead of all vendored ones.
fn expected(folder: &Path) -> BTreeMap<String, String> {
    let mut all = files(folder);
    if folder.join(SDK_FOLDER).exists() {
        all.retain(|path, _| !["eigenshift/", "wit/deps/", "lib/"].iter().any(|start| path.starts_with(start)));
        let language = project::language(folder).unwrap();
        all.extend(template::sdk(language));
        if let Some((path, text)) = formatters::root_settings(language) {
            all.entry(path.to_owned()).or_insert_with(|| text.to_owned());
        }
    }
    if folder.join(LIBRARY_FOLDER).exists() {
        all.extend(library().into_iter().map(|(path, text)| (format!("{LIBRARY_FOLDER}/{path}"), text)));
    }
    all
}

fn assert_files(folder: &Path, wanted: &BTreeMap<String, String>) {
    let found = files(folder);
    let differing = found.keys().chain(wanted.keys()).find(|path| found.get(*path) != wanted.get(*path));
    assert_eq!(differing, None, "{}", folder.display());
}

fn assert_refused(folder: &Path, code: &str) {
    let before = files(folder);
    assert_eq!(update(&args(folder)).unwrap_err().code(), code);
    assert_files(folder, &before);
}

#[test]
fn the_projects_of_the_previous_release_get_exactly_the_vendored_files_of_a_new_one() {
    let temp = released();
    for folder in fs::read_dir(temp.path()).unwrap().map(|entry| entry.unwrap().path()) {
        let wanted = expected(&folder);
        update(&args(&folder)).unwrap();
        assert_files(&folder, &wanted);
    }
}

#[test]
fn a_project_with_an_sdk_before_0_5_or_without_one_is_refused() {
    let temp = new_project(Language::Python);
    let folder = temp.path();
    fs::remove_file(folder.join(SDK_FOLDER).join(template::SDK_RELEASE_FILE)).unwrap();
    assert_refused(folder, "sdk-too-old");
    fs::remove_dir_all(folder.join(SDK_FOLDER)).unwrap();
    assert_eq!(crate::author::python::build(folder).unwrap_err().code(), "sdk-too-old");
}

#[test]
fn a_new_project_is_up_to_date() {
    for language in [Language::Rust, Language::Js, Language::Python, Language::Go] {
        let temp = new_project(language);
        for vendored in [find_sdk(temp.path()), find_library(temp.path()).unwrap()] {
            assert!(vendored.unwrap().plan(false).unwrap().is_empty(), "{language:?}");
        }
    }
}

#[test]
fn edits_are_never_overwritten() {
    let (_temp, folder) = old_project();
    let mut wanted = expected(&folder);
    let beside = format!("{CHANGED}.new");
    wanted.insert(beside.clone(), wanted[CHANGED].clone());
    for path in [CHANGED, "eigenshift/LICENSE-APACHE", "eigenshift/src/mine.ts"] {
        fs::write(folder.join(path), "mine").unwrap();
        wanted.insert(path.to_owned(), "mine".to_owned());
    }
    assert_refused(&folder, "update-conflict");
    fs::write(folder.join(&beside), "half merged").unwrap();
    assert_refused(&folder, "file");
    fs::remove_file(folder.join(&beside)).unwrap();
    update(&UpdateArgs { keep_edits: true, ..args(&folder) }).unwrap();
    // The edits now count as edits of this release.
    update(&args(&folder)).unwrap();
    assert_files(&folder, &wanted);
}

#[test]
fn discarding_edits_restores_vendored_files_and_no_others() {
    let (_temp, folder) = old_project();
    let mut wanted = expected(&folder);
    for path in ["eigenshift/src/mine.ts", "src/plugin.ts"] {
        fs::write(folder.join(path), "mine").unwrap();
        wanted.insert(path.to_owned(), "mine".to_owned());
    }
    for path in [CHANGED, "eigenshift/LICENSE-APACHE", "lib/eigenshift/avs/AvsBase.sol"] {
        fs::write(folder.join(path), "formatted").unwrap();
    }
    assert!(update(&args(&folder)).unwrap_err().to_string().contains("--discard-edits"));
    let discard = UpdateArgs { discard_edits: true, ..args(&folder) };
    update(&discard).unwrap();
    assert_files(&folder, &wanted);

    let record = |path: &str| {
        fs::write(folder.join(SDK_FOLDER).join(CHECKSUMS_FILE), format!("release 0.4.9\n00 {path}\n")).unwrap();
    };
    record("src/plugin.ts");
    assert_eq!(update(&discard).unwrap_err().code(), "update-conflict");
    record("eigenshift/gone.ts");
    fs::write(folder.join("eigenshift/gone.ts"), "formatted").unwrap();
    update(&discard).unwrap();
    assert_files(&folder, &wanted);
}

#[test]
fn formatter_settings_neither_replace_nor_shadow_the_authors() {
    let temp = tempfile::tempdir().unwrap();
    let folder = temp.path().join("plugin");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("requirements.txt"), "").unwrap();
    assert!(missing_settings(&folder).is_some());
    for place in [folder.as_path(), temp.path()] {
        fs::write(place.join("pyproject.toml"), "").unwrap();
        assert!(missing_settings(&folder).is_none());
        fs::remove_file(place.join("pyproject.toml")).unwrap();
    }
}

#[test]
fn rustfmt_leaves_a_new_projects_sdk_alone() {
    let temp = new_project(Language::Rust);
    let before = files(temp.path());
    // `cargo fmt --all` runs this for each path dependency.
    let mut rustfmt = Command::new("rustfmt");
    rustfmt.args(["--edition", "2024"]).arg(temp.path().join("eigenshift/sdk-guest/rust/src/lib.rs"));
    assert!(rustfmt.status().unwrap().success());
    assert_files(temp.path(), &before);
}

#[test]
fn a_dry_run_writes_nothing_and_the_library_can_stay() {
    let (_temp, folder) = old_project();
    let before = files(&folder);
    update(&UpdateArgs { dry_run: true, ..args(&folder) }).unwrap();
    assert_files(&folder, &before);
    let old_library = files(&folder.join(LIBRARY_FOLDER));
    update(&UpdateArgs { no_library: true, ..args(&folder) }).unwrap();
    assert_files(&folder.join(LIBRARY_FOLDER), &old_library);
    assert_ne!(files(&folder)[CHANGED], before[CHANGED]);
}

#[test]
fn the_library_is_found_in_its_own_folder_and_through_the_artifact() {
    for start in ["js-onchain-observe/lib/eigenshift", "go"] {
        let (temp, folder) = old_project();
        let contract = "artifact = '../js-onchain-observe/out/Weather.sol/Weather.json'";
        fs::write(temp.path().join("go/contract.toml"), contract).unwrap();
        update(&args(&temp.path().join(start))).unwrap();
        assert_files(&folder.join(LIBRARY_FOLDER), &library().into_iter().collect());
    }
}

#[test]
fn a_checkout_with_crlf_is_no_edit_and_keeps_its_line_endings() {
    let (_temp, folder) = old_project();
    let wanted = expected(&folder);
    // The second round also converts the checksums.
    for _ in 0..2 {
        for (path, text) in files(&folder) {
            fs::write(folder.join(path), text.replace("\r\n", "\n").replace('\n', "\r\n")).unwrap();
        }
        update(&args(&folder)).unwrap();
        assert_eq!(files(&folder)[CHANGED], wanted[CHANGED].replace('\n', "\r\n"));
    }
}

#[test]
fn nothing_is_written_through_a_link() {
    let (temp, folder) = old_project();
    let target = temp.path().join("shared");
    for link in [CHANGED, "eigenshift/src", SDK_FOLDER, LIBRARY_FOLDER].map(|path| folder.join(path)) {
        fs::rename(&link, &target).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        assert_refused(&folder, "update-link");
        fs::remove_file(&link).unwrap();
        fs::rename(&target, &link).unwrap();
    }
}

#[test]
fn another_run_finishes_an_interrupted_one() {
    let (_temp, folder) = old_project();
    fs::remove_dir_all(folder.join("lib")).unwrap();
    let wanted = expected(&folder);
    let sdk = find_sdk(&folder).unwrap();
    // Each run makes one change, after an attempt at it that was cut off.
    for left in (1..=sdk.plan(false).unwrap().len()).rev() {
        let changes = sdk.plan(false).unwrap();
        assert_eq!(changes.len(), left);
        if changes[0].action == Action::Update {
            fs::write(format!("{}.eigenshift-tmp", changes[0].path.display()), "cut o").unwrap();
        }
        changes[0].apply().unwrap();
    }
    assert_files(&folder, &wanted);
}

#[test]
fn recorded_checksums_identify_originals_unless_they_are_newer_or_invalid() {
    let temp = new_project(Language::Js);
    let folder = temp.path();
    let wanted = files(folder);
    let record = |text: &str| fs::write(folder.join(SDK_FOLDER).join(CHECKSUMS_FILE), text).unwrap();
    record("release 999.0.0\n");
    assert_refused(folder, "update-from-newer");
    for invalid in ["", "<<<<<<< HEAD\n", "release 0.4.9\n00 eigenshift/../avs.toml\n"] {
        record(invalid);
        assert_refused(folder, "file");
    }
    for path in [CHANGED, "eigenshift/gone.ts"] {
        fs::write(folder.join(path), "old").unwrap();
    }
    let sum = checksum(b"old");
    record(&format!("release 0.4.9\n{sum} {CHANGED}\n{sum} eigenshift/gone.ts\n"));
    update(&args(folder)).unwrap();
    assert_files(folder, &wanted);
}
