//! What people see: tables on a terminal, and warnings about the demo's input.

use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use ringfleet_proto::control::Keys;
use ringfleet_tests::cluster::TestCluster;

use crate::operations::{command, ctl, smallest};
use crate::support::{BINARY, run};

/// Runs its arguments with stdout on a terminal of 80 columns, and copies that to its own stdout.
const ON_TERMINAL: &str = "
import contextlib, fcntl, os, struct, subprocess, sys, termios
ours, theirs = os.openpty()
fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack('4H', 24, 80, 0, 0))
child = subprocess.Popen(sys.argv[1:], stdout=theirs)
os.close(theirs)
with contextlib.suppress(OSError):
    while chunk := os.read(ours, 4096):
        sys.stdout.buffer.write(chunk)
sys.exit(child.wait())
";

async fn on_terminal(cluster: &TestCluster, args: &str) -> Result<String> {
    let (inner, mut python) = (command(cluster, args)?, Command::new("python3"));
    python.args(["-c", ON_TERMINAL, BINARY]).args(inner.get_args()).stdin(Stdio::null());
    python.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = cluster.env.run_blocking(move || python.output()).await?;
    ensure!(output.status.success(), "{args}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.replace('\r', ""))
}

#[test]
fn tables_fit_a_terminal_and_keep_one_line_per_row_in_a_pipe() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        let set = "accounts-of-the-northern-region-with-a-long-name";
        cluster.apply_set(set, "counter", Keys::Hashed, 1, &[]).await?;
        let widest = |text: &str| text.lines().map(|line| line.chars().count()).max().unwrap_or(0);
        for args in ["get sets", "get devices", "actor list", "actor show test.customer"] {
            let (piped, shown) = (ctl(&cluster, args).await?.1, on_terminal(&cluster, args).await?);
            ensure!(widest(&piped) > 80, "{args} proves nothing:\n{piped}");
            ensure!((1..=80).contains(&widest(&shown)), "{args}:\n{shown}");
        }
        ensure!(on_terminal(&cluster, "get sets").await?.contains(set));
        ensure!(ctl(&cluster, "get sets").await?.1.lines().count() == 2);
        let json = "actor list -o json";
        ensure!(on_terminal(&cluster, json).await? == ctl(&cluster, json).await?.1);
        cluster.stop().await
    });
}

#[test]
fn each_demo_warns_of_quotes_that_swallow_a_row() -> Result<()> {
    // Each file is then refused, so no cluster starts.
    let flights =
        format!("{}\n1,1,1,\"UA,1,N,A,B,1,1,1,1\n1,1,1,UA\",1,N,A,B,1,1,1,1\n", ringfleet_actors::flights::csv::HEADER);
    for (app, content) in [
        ("flights", flights.as_str()),
        ("graph", "vertex,to\na,\"0\nb,0\"\n"),
        ("txmon", "time_ms,kind,payer,payee,cents\n1,\"purchase,1,2,3\n2,purchase\",1,2,3\n"),
    ] {
        let folder = tempfile::tempdir()?;
        std::fs::write(folder.path().join("in.csv"), content)?;
        let mut demo = Command::new(BINARY);
        let output = demo.args(["demo", "--app", app, "--input", "in.csv"]).current_dir(folder.path()).output()?;
        let said = String::from_utf8(output.stderr)?;
        let warnings = said.matches("warning: in.csv: lines 2 to 3 are read as one row").count();
        ensure!(output.status.code() == Some(2) && warnings == 1, "{app}: {said}");
    }
    Ok(())
}
