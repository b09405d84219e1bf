//! `eigenshift plugin new`: create a project that builds without changes.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use clap::Args;
use eigenshift_env::files::file_error;

use super::bindings::Artifact;
use super::error::AuthorError;
use super::template::starter::Starter;
use super::template::{self, Language, Recipe, Template};

#[derive(Args, Debug)]
pub struct NewArgs {
    /// Name of the plugin: a-z, 0-9 and single dashes, for example my-avs.
    name: String,
    /// Programming language.
    #[arg(long, value_enum, value_name = "LANGUAGE")]
    lang: Language,
    /// What the project has besides the logic. `onchain,observe` combines these two. [default: paid]
    #[arg(long, value_enum, value_name = "TEMPLATE", value_delimiter = ',')]
    template: Vec<Template>,
    /// Generate the project for your own contract, from the JSON file that Foundry or Hardhat compiled. Add
    /// `--template observe` if operators may see different values.
    #[arg(long, value_name = "ARTIFACT")]
    contract: Option<PathBuf>,
    /// Folder for the project. It must be empty or not exist. [default: NAME]
    #[arg(long, value_name = "DIR")]
    path: Option<PathBuf>,
}

const MAX_NAME_BYTES: usize = 48;

/// Names that a plugin in Rust cannot have: keywords, crates of the standard library, the SDK's crate, and folders that
/// Cargo uses.
const RESERVED_NAMES: &str = "\
    abstract alloc as async await become box break build const continue core crate deps do dyn \
    eigenshift-guest else enum extern false final fn for gen if impl in let loop macro match mod move \
    mut override proc-macro pub ref return self static std struct super test trait true try type typeof \
    unsafe unsized use virtual where while yield";

/// Names that Go refuses in an import path, on every system: its own folder `vendor`, and the devices of Windows.
const RESERVED_GO_NAMES: &str = "\
    aux com1 com2 com3 com4 com5 com6 com7 com8 com9 con lpt1 lpt2 lpt3 lpt4 lpt5 lpt6 lpt7 lpt8 lpt9 nul prn vendor";

fn check(name: &str, language: Language) -> Result<(), AuthorError> {
    let wrong = |fix| Err(AuthorError::Name { name: name.chars().take(2 * MAX_NAME_BYTES).collect(), fix });
    let kebab = name
        .split('-')
        .all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit()));
    if !kebab || !name.starts_with(|first: char| first.is_ascii_lowercase()) {
        return wrong("use a-z, 0-9 and single dashes, and begin with a letter, for example my-avs");
    }
    if name.len() > MAX_NAME_BYTES {
        return wrong("use at most 48 characters");
    }
    if language == Language::Rust && RESERVED_NAMES.split(' ').any(|word| word == name) {
        return wrong("a Rust crate cannot have this name; add a word, for example my-NAME");
    }
    if language == Language::Go && RESERVED_GO_NAMES.split(' ').any(|word| word == name) {
        return wrong("a Go module cannot have this name; add a word, for example my-NAME");
    }
    Ok(())
}

/// Writes the project into a temporary folder, then renames the folder. An error leaves no half-written project.
pub(super) fn write(folder: &Path, files: &[(String, String)]) -> Result<(), AuthorError> {
    let parent = match folder.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    std::fs::create_dir_all(parent).map_err(|error| file_error(parent, error))?;
    let mut builder = tempfile::Builder::new();
    // By default `tempfile` makes a folder that only this user can read. With 0o777 the user's umask decides.
    builder.prefix(".eigenshift-new-").permissions(Permissions::from_mode(0o777));
    let unfinished = builder.tempdir_in(parent).map_err(|error| file_error(parent, error))?;
    for (name, text) in files {
        let path = unfinished.path().join(name);
        let into = path.parent().unwrap_or(parent);
        std::fs::create_dir_all(into).map_err(|error| file_error(into, error))?;
        std::fs::write(&path, text).map_err(|error| file_error(&path, error))?;
    }
    // `rename` replaces an empty folder, and fails if the folder has files.
    match std::fs::rename(unfinished.path(), folder) {
        Ok(()) => {
            // The folder has moved. Without `keep`, `tempfile` would still try to delete its old path.
            let _ = unfinished.keep();
            Ok(())
        }
        Err(_) if folder.exists() => Err(AuthorError::NotEmpty(folder.to_owned())),
        Err(error) => Err(file_error(folder, error).into()),
    }
}

/// Resolves `..` and symbolic links in a path that need not exist.
fn resolve(path: &Path) -> Result<PathBuf, AuthorError> {
    let mut resolved = PathBuf::new();
    for part in std::path::absolute(path).map_err(|error| file_error(path, error))?.components() {
        if part == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(part);
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
    }
    Ok(resolved)
}

/// Returns the path from `folder` to `file`. It stays valid in every clone of a repository that contains both.
fn relative_path(folder: &Path, file: &Path) -> Result<String, AuthorError> {
    let from = resolve(folder)?;
    let to = resolve(file)?;
    let common = from.components().zip(to.components()).take_while(|(left, right)| left == right).count();
    let up = from.components().skip(common).map(|_| Component::ParentDir);
    let path: PathBuf = up.chain(to.components().skip(common)).collect();
    let text = path.to_str().ok_or_else(|| file_error(file, "the path is not valid UTF-8: rename or move the file"))?;
    Ok(text.to_owned())
}

/// Creates the project for a team's own contract. Returns the end of the sentence "The project is …".
fn for_contract(args: &NewArgs, contract: &Path, folder: &Path) -> Result<&'static str, AuthorError> {
    let artifact = Artifact::read(contract)?;
    let path = relative_path(folder, contract)?;
    let starter = Starter { artifact: &artifact, path: &path, observes: args.template.contains(&Template::Observe) };
    write(folder, &starter.project(args.lang, &args.name)?)?;
    if let Err(error) = artifact.bytecode() {
        eprintln!("warning: `eigenshift plugin test` and `eigenshift dev` cannot deploy the contract: {error}");
    }
    Ok(if artifact.has_base() {
        "a plugin for your contract, with a TODO where your logic goes"
    } else {
        "a plugin for a contract that does not inherit AvsBase, so trigger, digest and submission are marked TODO"
    })
}

/// Creates the project, and prints the next steps.
pub fn new(args: &NewArgs) -> Result<(), AuthorError> {
    check(&args.name, args.lang)?;
    let templates: &[Template] = if args.template.is_empty() { &[Template::Paid] } else { &args.template };
    let is_rust = args.lang == Language::Rust;
    let is_keeper = templates.contains(&Template::Keeper);
    if is_keeper && (!is_rust || args.contract.is_some() || Recipe::of(templates).is_none()) {
        return Err(AuthorError::KeeperWithOthers);
    }
    let recipe = Recipe::of(templates).filter(|recipe| args.contract.is_none() || !recipe.has(Template::State));
    let is_paid = templates.contains(&Template::Paid);
    let recipe = recipe.ok_or(if is_paid { AuthorError::PaidWithOthers } else { AuthorError::PlainWithOthers })?;
    let folder = args.path.clone().unwrap_or_else(|| PathBuf::from(&args.name));
    let summary = if let Some(contract) = &args.contract {
        for_contract(args, contract, &folder)?
    } else {
        write(&folder, &template::project(args.lang, recipe, &args.name))?;
        recipe.summary
    };
    super::defaults::write(&super::project::Project::at(&folder), false)?;
    println!("{} is {summary}; its README.md says how to change it", folder.display());
    crate::say("");
    println!("  cd {}", folder.display());
    if args.contract.is_some() {
        println!("  eigenshift plugin build           # build plugin.wasm, once the TODOs are done");
        println!("  eigenshift plugin test --record   # ask the questions in tasks.toml, and record the responses");
        println!("  eigenshift dev                    # run the plugin with three operators");
        println!("  eigenshift team init              # prepare the launch on a chain");
        return Ok(());
    }
    if recipe.has_contract() {
        println!("  forge test                # optional: compile and test the contract");
    }
    if let Some(command) = args.lang.test_command() {
        println!("  {command:<25} # run the unit tests");
    }
    println!("  eigenshift plugin build   # build plugin.wasm");
    println!("  eigenshift plugin test    # run the recorded tasks in tasks.toml");
    // It serves contracts that others have deployed.
    if is_keeper {
        return Ok(());
    }
    // The service of the template `observe` exists only in tasks.toml.
    let option = if recipe.has(Template::Observe) { "--recorded" } else { "" };
    println!("  eigenshift dev {option:<10} # run the plugin with three operators");
    if recipe.has_contract() {
        println!("  eigenshift team init      # prepare the launch on a chain");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_short_kebab_case_and_no_reserved_word() {
        for valid in ["a", "my-avs", "x1", &"a".repeat(48)] {
            assert!(check(valid, Language::Rust).is_ok(), "{valid}");
        }
        let invalid =
            ["", "-", "a-", "-a", "a--b", "A", "a_b", "1a", "a/b", "..", "a b", "é", "fn", "std", "use", "where"];
        for invalid in invalid.into_iter().chain([&*"a".repeat(49)]) {
            assert_eq!(check(invalid, Language::Rust).unwrap_err().code(), "name-invalid", "{invalid}");
        }
        assert!(check("fn", Language::Js).is_ok());
        for name in ["aux", "com1", "vendor"] {
            assert_eq!(check(name, Language::Go).unwrap_err().code(), "name-invalid", "{name}");
            assert!(check(name, Language::Rust).is_ok(), "{name}");
        }
    }

    #[derive(clap::Parser)]
    struct Command {
        #[command(flatten)]
        args: NewArgs,
    }

    fn create(folder: &Path, options: &str) -> Result<(), AuthorError> {
        create_in("go", folder, options)
    }

    fn create_in(language: &str, folder: &Path, options: &str) -> Result<(), AuthorError> {
        let words = ["new", "my-avs", "--lang", language, "--path", folder.to_str().unwrap()];
        let command: Command =
            clap::Parser::try_parse_from(words.into_iter().chain(options.split_whitespace())).unwrap();
        new(&command.args)
    }

    #[test]
    fn templates_combine_in_a_list_or_in_repeated_options() {
        for (options, has_contract, observes) in [
            ("", true, false),
            ("--template plain", false, false),
            ("--template paid", true, false),
            ("--template onchain,onchain", true, false),
            ("--template observe", false, true),
            ("--template onchain,observe", true, true),
            ("--template observe --template onchain", true, true),
        ] {
            let temp = tempfile::tempdir().unwrap();
            let folder = temp.path().join("project");
            create(&folder, options).unwrap();
            let manifest = std::fs::read_to_string(folder.join("avs.toml")).unwrap();
            assert_eq!(folder.join("contract.toml").exists(), has_contract, "{options}");
            assert_eq!(manifest.contains("[observe]"), observes, "{options}");
        }
    }

    #[test]
    fn plain_with_another_template_is_refused_and_writes_nothing() {
        let temp = tempfile::tempdir().unwrap();
        for options in ["--template plain,onchain", "--template observe --template plain"] {
            let error = create(&temp.path().join("project"), options).unwrap_err();
            assert!(matches!(error, AuthorError::PlainWithOthers), "{options}: {error}");
        }
        assert_eq!(std::fs::read_dir(temp.path()).unwrap().count(), 0);
    }

    #[test]
    fn paid_with_observe_is_refused_with_the_way_to_charge_for_observations() {
        let temp = tempfile::tempdir().unwrap();
        let error = create(&temp.path().join("project"), "--template paid,observe").unwrap_err();
        assert!(error.code() == "usage" && error.to_string().contains("--template onchain,observe"), "{error}");
        assert_eq!(std::fs::read_dir(temp.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_keeper_in_another_language_or_in_a_combination_is_refused_with_the_fix() {
        let temp = tempfile::tempdir().unwrap();
        for (language, options) in [
            ("js", "--template keeper"),
            ("rust", "--template paid,keeper"),
            ("rust", "--template keeper --contract X.json"),
        ] {
            let error = create_in(language, &temp.path().join("project"), options).unwrap_err();
            assert!(error.code() == "usage" && error.to_string().contains("--lang rust"), "{options}: {error}");
        }
        assert_eq!(std::fs::read_dir(temp.path()).unwrap().count(), 0);
    }

    #[test]
    fn the_path_to_the_artifact_is_relative_to_the_real_folder() {
        let temp = tempfile::tempdir().unwrap();
        let at = |path: &str| temp.path().join(path);
        std::fs::create_dir_all(at("a/b")).unwrap();
        std::os::unix::fs::symlink(at("a/b"), at("link")).unwrap();
        for (folder, expected) in [
            ("a/plugin", "../out/X.json"),
            ("new/plugin/", "../../a/out/X.json"),
            ("link/plugin", "../../out/X.json"),
            ("link/../plugin", "../out/X.json"),
        ] {
            assert_eq!(relative_path(&at(folder), &at("a/out/X.json")).unwrap(), expected, "{folder}");
        }
    }

    #[test]
    fn only_an_empty_folder_is_replaced_and_no_temporary_files_stay() {
        let temp = tempfile::tempdir().unwrap();
        let files = [("a/b.txt".to_owned(), "text".to_owned())];
        let folder = temp.path().join("empty");
        std::fs::create_dir(&folder).unwrap();
        write(&folder, &files).unwrap();
        assert_eq!(std::fs::read_to_string(folder.join("a/b.txt")).unwrap(), "text");
        let plain = temp.path().join("plain");
        std::fs::write(&plain, "mine").unwrap();
        for taken in [&folder, &plain] {
            assert_eq!(write(taken, &files).unwrap_err().code(), "folder-not-empty");
        }
        assert_eq!(std::fs::read_to_string(plain).unwrap(), "mine");
        assert_eq!(std::fs::read_dir(temp.path()).unwrap().count(), 2);
    }
}
