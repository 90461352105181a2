//! What has left the cluster, and the rules that hold for it at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use anyhow::{Result, bail, ensure};
use axum::http::{StatusCode, Uri};
use ringfleet_env::{Env, TaskHandle};
use ringfleet_records::read::{self, Column, Input, Options};
use serde_json::Value;

/// A message that was sent.
pub struct Memo {
    pub team: String,
    pub has_text_keys: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    /// Of this team.
    Subscriber(String),
    Webhook(String),
    /// Below `sinks`.
    Folder(String),
}

/// An event or a row.
#[derive(Clone, Debug)]
pub struct Seen {
    reader: Reader,
    /// `None` if it has no fields.
    pub serial: Option<usize>,
    /// By which a receiver drops repeats. Release 5e14d803 gave it only the offset, and its rows nothing.
    id: Option<String>,
}

impl Seen {
    pub fn of(kind: fn(String) -> Reader, team: &str, event: &Value) -> Self {
        let id = event["id"].as_str().map_or_else(|| format!("offset {} of {team}", event["offset"]), str::to_owned);
        let reader = kind(team.to_owned());
        Self { reader, serial: event["fields"]["id"].as_u64().map(|serial| serial as usize), id: Some(id) }
    }
}

pub fn check<'a>(memos: &[Memo], all: impl IntoIterator<Item = &'a Seen>) -> Result<()> {
    let (mut serials, mut ids, mut folders) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    let mut archived = BTreeSet::new();
    for Seen { reader, serial, id } in all {
        let Some(serial) = *serial else { bail!("{reader:?} has a message without fields") };
        let memo = &memos[serial];
        if let Some(id) = id {
            let other = *serials.entry(id).or_insert(serial);
            ensure!(other == serial, "memos {other} and {serial} have the same ID, {id}");
            let first = *ids.entry(serial).or_insert(id);
            ensure!(first == id, "memo {serial} has two IDs, {first} and {id}");
        }
        match reader {
            Reader::Subscriber(team) | Reader::Webhook(team) => {
                ensure!(*team == memo.team, "{reader:?} has memo {serial} of another team, {}", memo.team);
            }
            Reader::Folder(folder) => {
                let first: &Memo = folders.entry(folder).or_insert(memo);
                ensure!(first.team == memo.team, "{reader:?} mixes the teams {} and {}", first.team, memo.team);
                ensure!(first.has_text_keys == memo.has_text_keys, "{reader:?} mixes two schemas at memo {serial}");
                ensure!(archived.insert(serial), "memo {serial} is twice in the files");
                let is_released_name = folder.starts_with("archive");
                ensure!(is_released_name == (memo.team == "default1"), "{} has the wrong {reader:?}", memo.team);
            }
        }
    }
    Ok(())
}

/// The receiver of all teams. It keeps repeats too.
pub struct Webhook {
    address: std::net::SocketAddr,
    inbox: Arc<(Mutex<Vec<Seen>>, AtomicBool)>,
    _server: TaskHandle,
}

impl Webhook {
    pub async fn start(env: &Env) -> Result<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let (address, inbox) = (listener.local_addr()?, Arc::<(Mutex<Vec<Seen>>, AtomicBool)>::default());
        let shared = inbox.clone();
        let take = move |uri: Uri, body: String| async move {
            let (events, team) = (serde_json::from_str::<Vec<Value>>(&body).unwrap(), &uri.path()[1..]);
            shared.0.lock().unwrap().extend(events.iter().map(|it| Seen::of(Reader::Webhook, team, it)));
            if shared.1.swap(false, Ordering::Relaxed) { StatusCode::BAD_GATEWAY } else { StatusCode::OK }
        };
        let router = axum::Router::new().fallback(take);
        let server = env.spawn("webhook", async { axum::serve(listener, router).await.unwrap() });
        Ok(Self { address, inbox, _server: server })
    }

    pub fn url(&self, team: &str) -> String {
        format!("http://{}/{team}", self.address)
    }

    pub fn fail_next(&self) {
        self.inbox.1.store(true, Ordering::Relaxed);
    }

    pub fn seen(&self) -> Vec<Seen> {
        self.inbox.0.lock().unwrap().clone()
    }
}

/// The Parquet files of all teams. It reads each once.
pub struct Lake {
    root: PathBuf,
    files: BTreeSet<PathBuf>,
    rows: Vec<Seen>,
}

fn parquet_files(path: &Path) -> Vec<PathBuf> {
    match path.read_dir() {
        Ok(entries) => entries.flatten().flat_map(|entry| parquet_files(&entry.path())).collect(),
        Err(_) => Vec::from_iter(path.extension().filter(|it| *it == "parquet").map(|_| path.to_owned())),
    }
}

impl Lake {
    pub fn new(root: PathBuf) -> Self {
        Self { root, files: BTreeSet::new(), rows: Vec::new() }
    }

    pub fn seen(&mut self) -> Result<&[Seen]> {
        for file in parquet_files(&self.root).into_iter().filter(|file| self.files.insert(file.clone())) {
            let folder = file.strip_prefix(&self.root)?.parent().unwrap().display().to_string();
            let columns = ["id", "_id"].map(Column::optional);
            let mut rows = read::Reader::open(Input::open(&file)?, &columns, &Options::default())?;
            while rows.advance()? {
                let serial = rows.text(0)?.parse().ok();
                let id = Some(rows.text(1)?.into_owned()).filter(|id| id.contains('-'));
                self.rows.push(Seen { reader: Reader::Folder(folder.clone()), serial, id });
            }
        }
        Ok(&self.rows)
    }
}

#[test]
fn each_rule_refuses_a_history_that_breaks_it() {
    let memos = [("default1", false), ("default1", false), ("default1", true), ("shop1", false)];
    let memos = memos.map(|(team, has_text_keys)| Memo { team: team.to_owned(), has_text_keys });
    let seen = |reader, serial, id: &str| Seen { reader, serial, id: Some(id.to_owned()) };
    let posted = |serial, id| seen(Reader::Webhook("default1".to_owned()), serial, id);
    let row = |folder: &str, serial, id| seen(Reader::Folder(folder.to_owned()), Some(serial), id);
    let good = [posted(Some(0), "a"), posted(Some(0), "a"), row("archive", 0, "a")];
    check(&memos, &good).unwrap();
    for (bad, words) in [
        (posted(None, "b"), "without fields"),
        (posted(Some(1), "a"), "the same ID"),
        (posted(Some(0), "b"), "two IDs"),
        (posted(Some(3), "b"), "another team"),
        (row("archive", 3, "b"), "mixes the teams"),
        (row("archive", 2, "b"), "two schemas"),
        (row("archive.2", 0, "a"), "twice"),
        (row("archive.2", 3, "b"), "the wrong"),
    ] {
        let error = check(&memos, good.iter().chain([&bad])).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}
