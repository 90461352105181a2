//! `ringfleet tell SET KEY MESSAGE [JSON]`

use clap::Args;
use futures_util::FutureExt as _;
use ringfleet_abi::Verdict;
use ringfleet_client::{AskError, Session};
use ringfleet_config::keys;
use ringfleet_proto::control::{SetView, TypeReport};
use ringfleet_records::{Key, Layout};
use serde::Serialize;

use crate::actor_types::{self as types, KeyForm};
use crate::app::{App, Cluster, call_error};
use crate::document;
use crate::error::{CtlError, CtlResult, chain};
use crate::out;
use crate::query::reached_set;

/// Which actor, which message. The same for `tell` and `ask`.
#[derive(Debug, Args)]
pub struct TellArgs {
    /// Name of the set.
    pub set: String,
    /// Key of the actor. Commas separate its columns.
    #[arg(allow_negative_numbers = true)]
    pub key: String,
    /// Name of the message type.
    pub message: String,
    /// The message's fields as a JSON object, or `-` for stdin.
    #[arg(default_value = "{}")]
    pub json: String,
    /// How to interpret the key.
    #[arg(long, value_enum, default_value_t)]
    pub key_form: KeyForm,
    /// The same as `--key-form u64`.
    #[arg(long, conflicts_with = "key_form")]
    pub key_u64: bool,
}

/// A message that is ready to be sent.
#[derive(Debug)]
pub struct Prepared {
    /// The set, as in the directory.
    pub set: SetView,
    /// The actor type of the set.
    pub ty: TypeReport,
    /// The key of the actor.
    pub key: u64,
    /// The number of the message.
    pub kind: u16,
    /// Its payload.
    pub payload: Vec<u8>,
}

/// The message's fields as text. Read before the verb's deadline begins: who writes them to stdin may take any time.
pub fn fields(args: &TellArgs) -> CtlResult<String> {
    if args.json == "-" { Ok(document::read_text("-")?.1) } else { Ok(args.json.clone()) }
}

/// Looks everything up and encodes the message with these fields. Nothing is sent yet.
pub async fn prepare(app: &App, cluster: &Cluster, args: &TellArgs, fields: &str) -> CtlResult<Prepared> {
    Ok(encode(app, cluster, args, fields).await?.0)
}

/// [`prepare`], and a session in which the key is named.
pub(crate) async fn begin(
    app: &App,
    cluster: &Cluster,
    args: &TellArgs,
    fields: &str,
) -> CtlResult<(Prepared, Key, Session)> {
    let (prepared, key) = encode(app, cluster, args, fields).await?;
    let session = open_session(cluster).await?;
    let named = keys::name(&session, prepared.set.set_id(), &key, cluster.time_left()).await;
    named.map_err(|error| types::key_error("naming the key", &error))?;
    Ok((prepared, key, session))
}

async fn encode(app: &App, cluster: &Cluster, args: &TellArgs, fields: &str) -> CtlResult<(Prepared, Key)> {
    let set = reached_set(cluster, &args.set).await?;
    let ty = types::find(app, cluster, &set.actor_type, set.code_hash).await?;
    let form = if args.key_u64 { KeyForm::U64 } else { args.key_form };
    let keys = types::keys_of(cluster, form, &set).await?;
    let key = types::read_key(&keys, &args.key)?;
    keys.within(&set).parse(&args.key).map_err(|error| CtlError::refused("finding the actor", error))?;
    let handled = types::handled(&ty, &args.message)?;
    let payload = Layout::of_message(&ty, handled)
        .with_removed_fields(&ty, &handled.name)
        .encode_text(fields)
        .map_err(|error| CtlError::usage(format!("building the message {}", handled.name), error))?;
    let kind = handled.kind;
    Ok((Prepared { set, ty, key: key.hash, kind, payload }, key))
}

/// Opens a session for one message.
pub async fn open_session(cluster: &Cluster) -> CtlResult<Session> {
    let opened = cluster.client.session(cluster.time_left()).await;
    opened.map_err(|error| call_error("opening a session", &error))
}

/// How a verb ends whose ask was not handled as it should be.
pub fn ask_error(attempt: &str, error: &AskError) -> CtlError {
    match error {
        AskError::Refused(_) => CtlError::refused(attempt, chain(error)),
        AskError::Failed { .. } => CtlError::failed(attempt, chain(error)),
        AskError::Unknown(_) => CtlError::unreachable(attempt, chain(error)),
    }
}

/// [`ask_error`], with the source line at which a handler failed.
pub(crate) async fn located_error(cluster: &Cluster, session: &Session, attempt: &str, error: &AskError) -> CtlError {
    let mut plain = ask_error(attempt, error);
    if let AskError::Failed { actor, .. } = error {
        plain.text = keys::mention_actor(session, actor, plain.text).await;
    }
    match session.locate(error, cluster.time_left()).await {
        Some(location) => CtlError::new(plain.exit, format!("{} at {location}", plain.text)),
        None => plain,
    }
}

#[derive(Debug, Serialize)]
struct Told {
    set: String,
    #[serde(flatten)]
    key: Key,
    message: String,
    handled: bool,
}

/// Tells, and waits until the owner has handled it.
pub async fn run(app: &App, args: &TellArgs) -> CtlResult {
    let attempt = format!("telling {} {}", args.set, args.key);
    let fields = fields(args).map_err(|error| error.during(&attempt))?;
    let cluster = app.cluster()?;
    let (prepared, key, session) = begin(app, &cluster, args, &fields).await.map_err(|error| error.during(&attempt))?;
    let set = prepared.set.set_id();
    // As an ask: of a tell that is acknowledged nobody says whether its handler failed, or the actor had failed before.
    let mut ask =
        std::pin::pin!(session.ask_bulk(set, prepared.key, prepared.kind, &prepared.payload, cluster.time_left()));
    // A handler may defer its reply. A failure is reported before the acknowledgement, unless the connection broke in between.
    let is_acknowledged = async {
        let (flushed, counters) = (session.flush().await, session.counters());
        // An ask that is taken back at its deadline counts as acknowledged, too.
        flushed.is_ok() && counters.acked > 0 && counters.reconnects == 0 && app.env.now() < cluster.deadline
    };
    let asked = tokio::select! {
        biased;
        asked = &mut ask => Some(asked),
        true = is_acknowledged => (&mut ask).now_or_never(),
    };
    match asked {
        None | Some(Ok(_) | Err(AskError::Failed { verdict: Verdict::NoReply, .. })) => {}
        Some(Err(error)) => return Err(located_error(&cluster, &session, &attempt, &error).await),
    }
    let told = Told { set: args.set.clone(), key, message: args.message.clone(), handled: true };
    out::print(app.global.output, &told, |told| format!("{} {} handled {}\n", told.set, args.key, told.message))
}
