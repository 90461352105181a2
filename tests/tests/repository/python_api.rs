//! The Python package keeps the names and signatures of its releases (`tests/api/python`).

use std::path::Path;
use std::process::Command;

use crate::text::root;

const PACKAGE: &str = "ctl/python/python";

/// What the package in this folder breaks.
fn breaks(folder: &Path) -> String {
    let script = root().join("tests/api/python_api.py");
    let done = Command::new("python3").arg(script).arg("--package").arg(folder).output().expect("python3 starts");
    assert_eq!(done.status.success(), done.stderr.is_empty(), "{done:?}");
    String::from_utf8_lossy(&done.stderr).into_owned()
}

#[test]
fn the_python_package_keeps_its_released_names_and_signatures() {
    assert_eq!(breaks(&root().join(PACKAGE)), "");
}

#[test]
fn contrast_each_kind_of_break_is_named_and_an_addition_is_not() {
    let copy = tempfile::tempdir().expect("a folder");
    let copied = Command::new("cp").arg("-R").arg(root().join(PACKAGE).join("ringfleet")).arg(copy.path()).status();
    assert!(copied.expect("cp starts").success());
    let changes = [
        ("__all__.remove('Gap')", "ringfleet.Gap of release 5e14d803 was removed"),
        ("del Sliding.__mro__[1].covers", "Tumbling.covers of release 3a53b0fc was removed"),
        ("del Features.__setitem__", "Features.__setitem__ of release 0e6b4bd0 was removed"),
        ("del Connection.flush", "Connection.flush of release 5e14d803 was removed"),
        ("BusyError.__bases__ = (Error,)", "no longer derives from RefusedError"),
        ("aio.Connection.close = Connection.close", "changed from coroutine to function"),
        ("Connection.table = lambda self, table: 0", "no longer takes `name` as parameter 1"),
        ("LocalCluster.connect = lambda self, *, timeout=1.0: 0", "no longer takes the keyword `timeout=60.0`"),
        ("Connection.export = lambda self, set, format: 0", "needs the new argument `format`"),
    ];
    let harmless = "Connection.delete_table = lambda self, name='a', wait=True, *more, force=False: 0";
    let init = copy.path().join("ringfleet/__init__.py");
    let source = std::fs::read_to_string(&init).expect("copied");
    std::fs::write(init, [source.as_str(), harmless, &changes.map(|(code, _)| code).join("\n")].join("\n"))
        .expect("written");
    let found = breaks(copy.path());
    for (code, words) in changes {
        assert!(found.contains(words), "{code}: {found}");
    }
    assert!(!found.contains("delete_table"), "{found}");
}
