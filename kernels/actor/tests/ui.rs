//! What users are told about text that cannot run. Expected messages are made by our macros, but for those about matches and names of variants,
//! which are rustc's; `TRYBUILD=overwrite` writes them anew.

#[test]
#[ignore = "full tier: macros"]
fn full_macros_errors_stand_at_the_users_text_and_say_what_to_write_instead() {
    trybuild::TestCases::new().compile_fail("tests/ui/*.rs");
}

/// Reads the expected output, which only the test above compares with the compiler's.
#[test]
#[ignore = "full tier: macros"]
fn full_macros_one_mistake_gives_one_error() {
    let cases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/ui")).expect("the cases");
    let paths = cases.map(|case| case.expect("a file").path().display().to_string());
    let paths: Vec<String> = paths.filter(|path| path.contains("one_error_") && path.ends_with(".stderr")).collect();
    assert!(paths.len() >= 9, "{paths:?}");
    for path in paths {
        let expected = std::fs::read_to_string(&path).expect("text");
        assert_eq!(expected.lines().filter(|line| line.starts_with("error")).count(), 1, "{path}");
    }
}
