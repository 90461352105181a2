//! `.ci/run` skips a part of the full tier only while all that the part depends on is as it was when the part passed.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::text::root;

/// Installs nothing, and compiles nothing.
const TOOLS: &str = "tools() { :; }; nvrtc() { :; }; cargo() { :; }";
/// One part, which leaves a mark each time that it runs, and then runs the script `outcome`.
const PARTS: &str = "all_parts=(one); lacks() { :; }; inputs_of() { inputs=(source); }
full_one() { echo >>runs; source outcome; }";

/// A repository with the real driver and the real record of passes.
struct Site(TempDir);

impl Site {
    fn new() -> Self {
        let site = Self(tempfile::tempdir().expect("a folder"));
        for folder in [".ci", "source"] {
            fs::create_dir(site.0.path().join(folder)).expect("a folder");
        }
        for file in [".ci/run", ".ci/passes.sh"] {
            fs::copy(root().join(file), site.0.path().join(file)).expect("the script exists");
        }
        let files = [(".ci/tools.sh", TOOLS), (".ci/parts.sh", PARTS), (".ci/builds.sh", ""), (".ci/fast.sh", "")];
        for (file, text) in files.into_iter().chain([("source/a", "1"), ("outcome", "true"), ("runs", "")]) {
            site.write(file, text);
        }
        assert!(
            site.shell("git init -q && git add . && git -c user.name=t -c user.email=t@example.com commit -qm t").0
        );
        site
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.0.path().join(file), text).expect("the folder is writable");
    }

    /// Whether the command succeeded, and what it printed.
    fn shell(&self, command: &str) -> (bool, String) {
        let mut bash = Command::new("bash");
        bash.args(["-c", command]).current_dir(self.0.path()).env("GIT_CONFIG_GLOBAL", "/dev/null");
        let output = bash.output().expect("bash starts");
        (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    /// Whether the command, which must succeed, ran the part. Otherwise it must say that it skipped the part.
    fn runs(&self, command: &str) -> bool {
        let marks = || fs::read(self.0.path().join("runs")).expect("the file exists").len();
        let (before, (is_ok, output)) = (marks(), self.shell(command));
        let has_run = marks() > before;
        assert!(is_ok && has_run != output.contains("skipped full: one has the same inputs"), "{command}: {output}");
        has_run
    }
}

const FULL: &str = "bash .ci/run --full one";

#[test]
fn a_part_that_has_passed_runs_again_only_after_a_change_to_its_inputs_or_on_request() {
    let site = Site::new();
    assert!(site.runs(FULL) && !site.runs(FULL));
    assert!(!site.runs(&format!("echo 2 >elsewhere; touch source/a; {FULL}")));
    assert!(site.runs("bash .ci/run --again one"));
    for change in [
        "echo 2 >source/a",
        "echo 3 >source/new",
        "mv source/new source/renamed",
        "rm source/a",
        "sed -i 's/echo >>runs/: another command; &/' .ci/parts.sh",
        "echo '# another build' >.ci/builds.sh",
    ] {
        assert!(site.runs(&format!("{change}; {FULL}")) && !site.runs(FULL), "{change}");
    }
    // A shortened run does not count for a whole one.
    assert!(site.runs(&format!("RINGFLEET_SOAK_MINUTES=1 {FULL}")) && site.runs(FULL));
    let record = fs::read_to_string(site.0.path().join(".ci/passes.tsv")).expect("there is a record");
    assert_eq!(record.lines().map(|line| line.split('\t').next()).collect::<Vec<_>>(), [Some("part"), Some("one")]);
}

#[test]
fn a_failure_or_an_edit_during_the_run_leaves_no_pass() {
    let site = Site::new();
    assert!(site.runs(FULL));
    site.write("outcome", "false; true");
    assert!(!site.shell("bash .ci/run --again one").0);
    site.write("outcome", "echo 2 >source/a");
    assert!(site.runs(FULL));
    site.write("outcome", "true");
    assert!(site.runs(&format!("echo 1 >source/a; {FULL}")));
}
