//! A store that is slow, fails requests and lists in pages, in virtual time.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use super::*;

const LATENCY: Duration = Duration::from_millis(200);
const PAGE_KEYS: usize = 10;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Refused,
    /// The request takes effect.
    LostAnswer,
    Hang,
}

/// The fault of a request, given its verb, its key, and how often it has been sent with this time.
type Plan = fn(&str, &str, u32) -> Option<Fault>;

#[derive(Debug, Default)]
struct Traffic {
    plan: Option<Plan>,
    /// What each request in flight adds to the latency of a new one.
    congestion: Duration,
    sent: BTreeMap<(&'static str, String), u32>,
    in_flight: u32,
    in_flight_max: u32,
}

impl Traffic {
    fn count(&self, verb: &str) -> u32 {
        self.sent.iter().filter(|((sent, _), _)| *sent == verb).map(|(_, count)| count).sum()
    }
}

#[derive(Debug)]
struct Remote {
    env: Env,
    inner: MemoryBackend,
    traffic: Mutex<Traffic>,
}

/// Also ends when the request is cancelled.
struct InFlight<'a>(&'a Remote);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.traffic().in_flight -= 1;
    }
}

impl Remote {
    fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.traffic.lock().unwrap()
    }

    /// Also forgets the requests so far.
    fn follow(&self, plan: Plan) {
        *self.traffic() = Traffic { plan: Some(plan), ..Traffic::default() };
    }

    fn names(&self, below: &str) -> Vec<String> {
        self.inner.objects().keys().filter(|key| key.starts_with(below)).cloned().collect()
    }

    fn send<'a, T: Send + 'a>(
        &'a self,
        verb: &'static str,
        key: String,
        request: BackendFuture<'a, T>,
    ) -> BackendFuture<'a, T> {
        Box::pin(async move {
            let (fault, latency, _in_flight) = {
                let mut traffic = self.traffic();
                traffic.in_flight += 1;
                traffic.in_flight_max = traffic.in_flight_max.max(traffic.in_flight);
                let attempt = *traffic.sent.entry((verb, key.clone())).and_modify(|count| *count += 1).or_insert(1);
                let fault = traffic.plan.and_then(|plan| plan(verb, &key, attempt));
                (fault, LATENCY + traffic.congestion * traffic.in_flight, InFlight(self))
            };
            self.env.sleep(latency).await;
            match fault {
                None => request.await,
                Some(Fault::Refused) => Err(io::Error::other("503")),
                Some(Fault::LostAnswer) => request.await.and(Err(io::Error::other("connection reset"))),
                Some(Fault::Hang) => std::future::pending().await,
            }
        })
    }
}

impl Backend for Remote {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes, mode: PutMode) -> BackendFuture<'a, ()> {
        self.send("put", key.to_owned(), self.inner.put(key, bytes, mode))
    }
    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BackendFuture<'a, Bytes> {
        self.send("get", format!("{key} {range:?}"), self.inner.get(key, range))
    }
    fn list<'a>(&'a self, folder: &'a str) -> BackendFuture<'a, Vec<String>> {
        panic!("{folder} is listed in one request")
    }
    fn list_page<'a>(&'a self, folder: &'a str, after: &'a str) -> BackendFuture<'a, Page> {
        let page = async move {
            let mut page = self.inner.list_page(folder, after).await?;
            page.is_last = page.keys.len() < PAGE_KEYS;
            page.keys.truncate(PAGE_KEYS);
            Ok(page)
        };
        self.send("list", format!("{folder} {after}"), Box::pin(page))
    }
    fn delete<'a>(&'a self, keys: Vec<String>) -> BackendFuture<'a, ()> {
        self.send("delete", keys[0].clone(), self.inner.delete(keys))
    }
}

fn run(test: impl AsyncFnOnce(Env, Store, Arc<Remote>)) {
    ringfleet_virtual_time::run(async |env| {
        let remote = Arc::new(Remote { env: env.clone(), inner: MemoryBackend::default(), traffic: Mutex::default() });
        let store = Store::open(&env, remote.clone()).await.unwrap();
        test(env, store, remote).await;
    });
}

/// A group whose packs hold one chunk each, and a part of about 100 of them.
fn small_packs() -> (Group, Part) {
    let images: Vec<_> = (0..4).map(|seed| noise(seed, 128 << 10)).collect();
    (Group { writer: PartWriter::with_pack_bytes(1), ..Group::default() }, part(&images))
}

async fn fill(store: &Store, stream: &StreamRef, segments: u64) -> JournalWriter {
    let mut journal = store.journal(stream);
    for seq in 0..segments {
        journal.append(&records(seq)).await.unwrap();
    }
    journal
}

#[test]
fn a_store_is_lost_only_if_it_keeps_failing() {
    run(async |_, store, remote| {
        remote.follow(|_, _, attempt| (attempt <= 3).then_some(Fault::Refused));
        assert!(store.is_present().await);
        remote.follow(|_, _, _| Some(Fault::Refused));
        assert!(!store.is_present().await);
    });
}

#[test]
fn sixteen_packs_are_uploaded_at_once_and_fewer_on_a_slow_link() {
    run(async |_, store, remote| {
        let (mut group, part) = small_packs();
        group.checkpoint(&store, 10, &part).await;
        assert_eq!(remote.traffic().in_flight_max, 16);
        assert!(read(&store, &group.committed[0]).await == Ok(part));

        // Eight requests at once would time out.
        *remote.traffic() = Traffic { congestion: Duration::from_secs(4), ..Traffic::default() };
        let (mut group, part) = small_packs();
        group.checkpoint(&store, 20, &part).await;
        assert!(remote.traffic().sent.values().all(|&count| count == 1));
    });
}

#[test]
fn only_the_requests_that_fail_are_repeated() {
    fn plan(_: &str, key: &str, attempt: u32) -> Option<Fault> {
        match frame::checksum(key.as_bytes()) % 8 {
            0 if attempt <= 3 => Some(Fault::Refused),
            1 if attempt == 1 => Some(Fault::LostAnswer),
            2 if attempt == 1 => Some(Fault::Hang),
            _ => None,
        }
    }
    run(async |_, store, remote| {
        let (mut group, part) = small_packs();
        group.streams = vec![stream(2, 0)];
        fill(&store, &stream(2, 0), 100).await;
        let check = |verb: &str| {
            let traffic = remote.traffic();
            let sent = || traffic.sent.iter().filter(|((sent, key), _)| *sent == verb && key.contains(".pack"));
            for ((_, key), &count) in sent() {
                assert_eq!(Some(count), (1..).find(|&attempt| plan(verb, key, attempt).is_none()), "{verb} {key}");
            }
            assert!([1, 2, 4].iter().all(|expected| sent().any(|(_, count)| count == expected)));
        };
        remote.follow(plan);
        group.checkpoint(&store, 10, &part).await;
        check("put");
        assert_eq!(store.seal(&stream(2, 0)).await, Ok(100));
        assert!(read(&store, &group.committed[0]).await == Ok(part));
        check("get");
        let verified = store.verify(&group.committed[0]).await;
        assert_eq!((verified.journal_messages, verified.problems), (200, vec![]));
    });
}

#[test]
fn an_upload_ends_when_one_pack_keeps_failing_and_leaves_nothing_running() {
    run(async |env, store, remote| {
        remote.follow(|_, key, _| {
            key.ends_with("-5.pack").then_some(Fault::Refused).or(key.ends_with("-6.pack").then_some(Fault::Hang))
        });
        let (seen, (mut group, part)) = (Arc::new(Mutex::new(Vec::new())), small_packs());
        let notes = seen.clone();
        let store =
            store.with_retries(Duration::from_secs(10), move |_, after| notes.lock().unwrap().push(after.as_secs()));
        let error = group.writer.write(&store, PREFIX, 10, 0, &part).await.unwrap_err();
        assert_eq!(error.to_string(), format!("cannot write {} in the store: 503", keys::pack(PREFIX, 10, 7, 5)));
        let seen = seen.lock().unwrap().clone();
        assert!(matches!(seen[..], [0, .., 7..=10]) && seen.len() < 15, "{seen:?}");
        env.sleep(LATENCY).await;
        assert_eq!(remote.traffic().in_flight, 0);
        assert!(remote.names("data/").iter().all(|key| key.ends_with(".pack")));
    });
}

#[test]
fn a_seal_that_is_repeated_keeps_every_acknowledged_segment_and_fences_the_writer() {
    let plans: [Plan; 3] = [
        |verb, _, attempt| (verb == "put" && attempt == 1).then_some(Fault::LostAnswer),
        |verb, _, attempt| (verb == "put" && attempt % 2 == 1).then_some(Fault::Refused),
        |verb, key, attempt| (verb == "put" && key.ends_with('1') && attempt == 1).then_some(Fault::Hang),
    ];
    for (plan, delay_ms) in plans.into_iter().flat_map(|plan| (0..20).map(move |step| (plan, step * 70))) {
        run(async |env, store, remote| {
            let (name, mut journal) = (stream(2, 0), store.journal(&stream(2, 0)));
            remote.follow(plan);
            let writer = async {
                loop {
                    let next = journal.next_segment();
                    match journal.append(&records(next)).await {
                        Err(StoreError::Sealed { .. }) => break next,
                        _ => env.sleep(LATENCY * 2).await,
                    }
                }
            };
            let seal = async |delay_ms| {
                env.sleep(Duration::from_millis(delay_ms)).await;
                store.seal(&name).await.unwrap()
            };
            let (acknowledged, first, second) = futures_util::future::join3(writer, seal(delay_ms), seal(900)).await;
            assert_eq!((first, second), (acknowledged, acknowledged), "C5");
            assert_eq!(remote.names("journal/").len() as u64, acknowledged + 1);
        });
    }
}

#[test]
fn a_long_journal_is_listed_only_where_it_is_needed_and_deleted_page_by_page() {
    run(async |_, store, remote| {
        // The 200 pages of one stream take longer than the timeout of a request.
        let mut zombie = fill(&store, &stream(2, 0), 29).await;
        store.seal(&stream(2, 0)).await.unwrap();
        fill(&store, &stream(4, 0), 25).await;
        fill(&store, &stream(8, 0), 2_000).await;
        fill(&store, &stream(12, 0), 500).await;
        let mut group = Group { streams: vec![stream(8, 1_995)], ..Group::default() };
        let written = group.checkpoint(&store, 10, &part(&[])).await;
        assert_eq!(store.journal_end(&stream(8, 0)).await, Ok(2_000));

        remote.follow(|_, _, _| None);
        assert_eq!(store.journal_end(&stream(8, 1_995)).await, Ok(2_000));
        let after = store.streams_after(&manifest(10, written, group.streams.clone())).await;
        assert_eq!(after, Ok(vec![stream(8, 1_995), stream(12, 0)]));
        assert_eq!(remote.traffic().count("list"), 3);

        remote.follow(|_, _, _| None);
        assert_eq!(store.collect(&group.committed).await, Ok(29 + 25 + 1_995));
        assert!(remote.traffic().count("list") < 220, "the 50 pages of the later stream are not listed");
        let kept = [(2, 29..30), (4, 25..26), (8, 1_995..2_000), (12, 0..500)].into_iter();
        let kept = kept.flat_map(|(id, numbers)| numbers.map(move |number| keys::segment(&stream(id, 0), number)));
        assert_eq!(remote.names("journal/"), kept.collect::<Vec<_>>());
        assert_eq!(zombie.append(&records(29)).await, Err(StoreError::Sealed { stream: 2 }));
        assert_eq!(store.collect(&group.committed).await, Ok(0));
    });
}

#[test]
fn an_expired_stream_that_ends_with_a_full_page_is_sealed() {
    run(async |_, store, _| {
        let mut zombie = fill(&store, &stream(2, 0), 2 * PAGE_KEYS as u64).await;
        let mut group = Group::default();
        group.checkpoint(&store, 10, &part(&[])).await;
        store.collect(&group.committed).await.unwrap();
        assert_eq!(zombie.append(&records(1)).await, Err(StoreError::Sealed { stream: 2 }));
    });
}

#[test]
fn retention_goes_on_after_a_failure_and_the_next_collection_finishes_it() {
    run(async |_, store, remote| {
        for id in [2, 4, 8] {
            fill(&store, &stream(id, 0), 25).await;
        }
        let mut group = Group { streams: vec![stream(8, 24)], ..Group::default() };
        for id in [10, 20] {
            group.checkpoint(&store, id, &part(&[noise(id, 64)])).await;
        }
        // The first page of stream 4 stays, and stream 2 cannot be sealed.
        remote.follow(|verb, key, _| {
            let is_stuck = key == keys::segment(&stream(4, 0), 0);
            (verb == "delete" && is_stuck || verb == "put" && key.contains("02-7/")).then_some(Fault::Refused)
        });
        store.collect(&group.committed[1..]).await.unwrap_err();
        let left = || [2, 4, 8].map(|id| remote.names(&keys::stream(&stream(id, 0))).len());
        assert_eq!((left(), remote.names("data/").len()), ([6, 10, 1], 2));

        remote.follow(|_, _, _| None);
        store.collect(&group.committed[1..]).await.unwrap();
        assert_eq!((left(), remote.names("manifests/").len()), ([1, 1, 1], 1));
        assert_eq!(store.verify(&group.committed[1]).await.problems, []);
    });
}

#[test]
fn a_lost_pack_is_found_on_any_page_of_the_listing() {
    run(async |_, store, remote| {
        let (mut group, part) = small_packs();
        group.checkpoint(&store, 10, &part).await;
        let packs: Vec<_> = remote.names("data/").into_iter().filter(|key| key.ends_with(".pack")).collect();
        let missing = async || store.first_missing(keys::DATA, packs.iter().cloned().collect()).await.unwrap();
        assert_eq!(missing().await, None);
        for at in [0, PAGE_KEYS - 1, PAGE_KEYS, packs.len() - 1] {
            let bytes = remote.inner.objects().remove(&packs[at]).unwrap();
            assert_eq!(missing().await.as_ref(), Some(&packs[at]));
            remote.inner.objects().insert(packs[at].clone(), bytes);
        }
    });
}

#[test]
fn a_manifest_that_cannot_be_deleted_keeps_its_own_data_and_no_other() {
    run(async |_, store, remote| {
        fill(&store, &stream(8, 0), 25).await;
        let mut group = Group { streams: vec![stream(8, 24)], ..Group::default() };
        for id in [10, 20, 30] {
            group.checkpoint(&store, id, &part(&[noise(id, 64)])).await;
        }
        remote.inner.objects().remove(&keys::manifest(PREFIX, 20));
        remote.follow(|verb, key, _| (verb == "delete" && key.starts_with("manifests/")).then_some(Fault::Refused));
        let error = store.collect(&group.committed[2..]).await.unwrap_err();
        assert!(error.to_string().contains(&keys::manifest(PREFIX, 10)), "{error}");
        assert_eq!(store.verify(&group.committed[0]).await.problems, []);
        assert_eq!([remote.names("data/").len(), remote.names("journal/").len()], [4, 1]);

        let objects = remote.names("");
        store.remove_group(PREFIX).await.unwrap_err();
        assert_eq!(remote.names(""), objects);
    });
}

#[test]
fn folders_are_found_without_listing_them_and_a_removed_one_is_not() {
    run(async |_, store, remote| {
        let (mut group, part) = small_packs();
        group.checkpoint(&store, 10, &part).await;
        fill(&store, &stream(2, 0), 100).await;
        fill(&store, &StreamRef { prefix: "journal-only".into(), ..stream(2, 0) }, 100).await;
        PartWriter::default().write(&store, "never-committed", 10, 0, &super::part(&[])).await.unwrap();
        remote.follow(|_, _, _| None);
        assert_eq!(Vec::from_iter(store.folders().await.unwrap()), [PREFIX, "journal-only", "never-committed"]);
        let requests = remote.traffic().count("list");
        // One of them finds that there are no topics.
        assert!(requests <= 9, "{requests}");
        for folder in [PREFIX, "journal-only"] {
            store.remove_group(folder).await.unwrap();
        }
        assert_eq!(Vec::from_iter(store.folders().await.unwrap()), ["never-committed"]);
    });
}
