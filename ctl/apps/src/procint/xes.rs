//! Reads the names and times of an XES log (IEEE 1849). Other attributes are passed over.

use std::collections::BTreeSet;
use std::io::BufRead;

use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};
use ringfleet_records::read::Moment;
use ringfleet_records::{excerpt, names};

use super::log::{EVENTS_MAX, LIFECYCLE, Log, classified};
use crate::driver::reading::Reading;

/// The longest tag, text or comment.
const MARKUP_BYTES_MAX: u64 = 16 << 20;
/// How deeply elements may nest.
const DEPTH_MAX: usize = 64;
/// The keys of events that are named as unused.
const UNUSED_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq)]
enum Element {
    Log,
    Trace,
    Event,
    Other,
}

/// The attributes of an event.
#[derive(Default)]
struct Pending {
    name: String,
    time: String,
    transition: String,
}

struct Parser<'a> {
    time_format: Option<&'a str>,
    log: Log,
    open: Vec<Element>,
    /// The name of the open trace, and the events before it.
    trace: (Option<String>, usize),
    event: Pending,
    uses_lifecycle: bool,
    has_lifecycle: bool,
    /// The latest time in the open trace, and the activities that wait for its first.
    latest: Option<i128>,
    waiting: Vec<String>,
    untimed: usize,
    empty_traces: usize,
    unused: BTreeSet<String>,
}

/// The events, in the file's order. Each trace is a case, even if another has its name. An event without a time keeps its place.
pub(super) fn read(
    text: impl BufRead,
    time_format: Option<&str>,
    uses_lifecycle: bool,
    reading: &mut Reading,
) -> Result<Log, String> {
    let mut reader = Reader::from_reader(text.take(0));
    reader.config_mut().expand_empty_elements = true;
    let mut parser = Parser {
        time_format,
        log: Log::new(),
        open: Vec::new(),
        trace: (None, 0),
        event: Pending::default(),
        uses_lifecycle,
        has_lifecycle: false,
        latest: None,
        waiting: Vec::new(),
        untimed: 0,
        empty_traces: 0,
        unused: BTreeSet::new(),
    };
    let (mut markup, mut line) = (Vec::new(), 1);
    loop {
        reader.get_mut().set_limit(MARKUP_BYTES_MAX);
        let read = reader.read_event_into(&mut markup);
        let parsed = match read {
            _ if reader.get_ref().limit() == 0 => Err(format!("a tag or text of more than {MARKUP_BYTES_MAX} bytes")),
            Ok(Event::Start(tag)) => parser.start(&tag),
            Ok(Event::End(_)) => parser.end(),
            Ok(Event::Eof) if parser.open.is_empty() => return Ok(parser.finish(reading)),
            Ok(Event::Eof) => Err("it ends before `</log>`".to_owned()),
            Ok(_) => Ok(()),
            Err(quick_xml::Error::Encoding(_)) => {
                Err("the text is not UTF-8; pass --encoding, such as windows-1252".into())
            }
            Err(error) => Err(excerpt_of(&error)),
        };
        parsed.map_err(|cause| format!("line {line}: {cause}"))?;
        line += markup.drain(..).filter(|byte| *byte == b'\n').count();
    }
}

/// The parser's errors quote names of any length.
fn excerpt_of(error: &impl ToString) -> String {
    error.to_string().chars().take(200).collect()
}

fn attribute(tag: &BytesStart<'_>, name: &str) -> Result<String, String> {
    let Some(found) = tag.try_get_attribute(name).map_err(|error| excerpt_of(&error))? else {
        return Ok(String::new());
    };
    let value = found.normalized_value(XmlVersion::Implicit1_0).map_err(|error| excerpt_of(&error))?;
    Ok(value.trim().to_owned())
}

impl Parser<'_> {
    fn start(&mut self, tag: &BytesStart<'_>) -> Result<(), String> {
        let element = match (self.open.last(), tag.local_name().as_ref()) {
            (None, "log") => Element::Log,
            (None, root) => {
                let root = excerpt(root);
                return Err(format!("it is XML, but not XES: the root is `{root}` instead of `log`"));
            }
            (Some(Element::Log), "trace") => {
                (self.trace, self.latest) = ((None, self.log.events.len()), None);
                Element::Trace
            }
            (Some(Element::Log), "event") => return Err("an event outside a trace has no case".to_owned()),
            (Some(Element::Trace), "event") => Element::Event,
            (Some(parent @ (Element::Trace | Element::Event)), _) => {
                match (parent, attribute(tag, "key")?.as_str()) {
                    (Element::Trace, "concept:name") => self.trace.0 = Some(attribute(tag, "value")?),
                    (Element::Event, "concept:name") => self.event.name = attribute(tag, "value")?,
                    (Element::Event, "time:timestamp") => self.event.time = attribute(tag, "value")?,
                    (Element::Event, "lifecycle:transition") if self.uses_lifecycle => {
                        (self.event.transition, self.has_lifecycle) = (attribute(tag, "value")?, true);
                    }
                    (Element::Event, key) if self.unused.len() < UNUSED_MAX && !self.unused.contains(key) => {
                        self.unused.insert(key.to_owned());
                    }
                    _ => {}
                }
                Element::Other
            }
            _ => Element::Other,
        };
        if self.open.len() == DEPTH_MAX {
            return Err(format!("elements nest more than {DEPTH_MAX} deep"));
        }
        self.open.push(element);
        Ok(())
    }

    fn end(&mut self) -> Result<(), String> {
        let cases = self.log.cases.len();
        match self.open.pop() {
            Some(Element::Trace) => {
                // A trace without any time goes where the file has got to.
                self.release(self.log.events.last().map_or(0, |(_, event)| i128::from(event.time_ms) * 1_000_000))?;
                if self.log.events.len() > self.trace.1 {
                    self.log.cases.push(self.trace.0.take().unwrap_or_else(|| format!("trace {}", cases + 1)));
                } else {
                    self.empty_traces += 1;
                }
            }
            Some(Element::Event) => {
                let Pending { name, time, transition } = std::mem::take(&mut self.event);
                if name.is_empty() {
                    return Err("the event that ends here has no `concept:name`".to_owned());
                }
                if time.is_empty() {
                    self.untimed += 1;
                } else {
                    let moment = Moment::parse(&time, self.time_format);
                    self.latest =
                        Some(moment.ok_or_else(|| format!("`{}` is not a date or time", excerpt(&time)))?.nanos);
                }
                self.waiting.push(classified(&name, &transition));
                // Too many for a log are refused when they are added.
                if let Some(nanos) = self.latest.or((self.waiting.len() > EVENTS_MAX).then_some(0)) {
                    self.release(nanos)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds the waiting events of the open trace at this time.
    fn release(&mut self, nanos: i128) -> Result<(), String> {
        let case = self.log.cases.len() as u64;
        self.waiting.drain(..).try_for_each(|activity| self.log.push(case, &activity, nanos))
    }

    fn finish(self, reading: &mut Reading) -> Log {
        reading.note("columns", "case=`concept:name` of the trace, activity=`concept:name`, time=`time:timestamp`");
        if !self.unused.is_empty() {
            reading.note("unused", names::list(&Vec::from_iter(&self.unused)));
        }
        if self.empty_traces > 0 {
            reading.note("skipped", format_args!("{} of the traces, which have no event", self.empty_traces));
        }
        if self.has_lifecycle {
            reading.note("lifecycle", LIFECYCLE);
        }
        match self.untimed {
            0 => {}
            all if all == self.log.events.len() => {
                reading.warn("no event has a `time:timestamp`, so they are in the file's order, and all waits are 0");
            }
            some => reading
                .warn(format_args!("{some} of the events have no `time:timestamp`, and take that of a neighbour")),
        }
        self.log
    }
}
