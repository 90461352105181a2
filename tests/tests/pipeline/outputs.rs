//! What sinks have written: a webhook's requests, and Parquet files.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use anyhow::Result;
use ringfleet_records::read::{Column, Input, Options, Reader};
use serde_json::Value;

/// These columns of every row, as text, in the order of the files' names. Any other file in the folder is an error.
pub fn parquet_rows(folder: &Path, names: &[&str]) -> Result<Vec<Vec<String>>> {
    let mut files = Vec::from_iter(folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()));
    files.sort();
    let (columns, mut rows) = (Vec::from_iter(names.iter().map(|name| Column::required(name))), Vec::new());
    for file in files {
        let mut reader = Reader::open(Input::open(&file)?, &columns, &Options::default())?;
        while reader.advance()? {
            rows.push((0..names.len()).map(|at| Ok(reader.text(at)?.into_owned())).collect::<Result<_>>()?);
        }
    }
    Ok(rows)
}

#[derive(Default)]
pub struct Inbox {
    /// The status of answers. Without one, requests wait.
    status: Option<u16>,
    /// The messages of the requests that got 200.
    pub accepted: Vec<Value>,
    pub requests: usize,
    /// The request line and headers of the last one.
    pub head: String,
}

pub struct Webhook {
    pub url: String,
    inbox: Arc<(Mutex<Inbox>, Condvar)>,
}

impl Webhook {
    pub fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let inbox = Arc::new((Mutex::new(Inbox { status: Some(200), ..Inbox::default() }), Condvar::new()));
        let webhook = Self { url: format!("http://{}/hook", listener.local_addr()?), inbox: inbox.clone() };
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let inbox = inbox.clone();
                std::thread::spawn(move || serve(&stream, &inbox));
            }
        });
        Ok(webhook)
    }

    pub fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.0.lock().unwrap()
    }

    pub fn answer(&self, status: Option<u16>) {
        self.inbox().status = status;
        self.inbox.1.notify_all();
    }
}

fn serve(mut stream: &TcpStream, (inbox, changed): &(Mutex<Inbox>, Condvar)) -> Result<()> {
    let mut input = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while input.read_line(&mut head)? > 2 {}
        let Some(length) = head.lines().find_map(|line| line.strip_prefix("content-length: ")) else {
            return Ok(());
        };
        let mut body = vec![0; length.parse()?];
        input.read_exact(&mut body)?;
        let mut inbox = inbox.lock().unwrap();
        (inbox.requests, inbox.head) = (inbox.requests + 1, head);
        let mut inbox = changed.wait_while(inbox, |inbox| inbox.status.is_none()).unwrap();
        let status = inbox.status.unwrap();
        if status == 200 {
            inbox.accepted.extend(serde_json::from_slice::<Vec<Value>>(&body)?);
        }
        stream.write_all(format!("HTTP/1.1 {status} -\r\nlocation: /moved\r\ncontent-length: 0\r\n\r\n").as_bytes())?;
    }
}
