//! The calls of librdkafka that the `rdkafka` crate does not wrap: topic IDs, leader epochs, headers by name, batches of records, partitions of keys, and tokens with SASL extensions.

#![allow(unsafe_code)]

use std::ffi::{CStr, CString, c_char};
use std::ptr::null_mut;
use std::time::Duration;

use rdkafka::bindings as c;
use rdkafka::client::Client;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::BorrowedMessage;
use rdkafka::types::RDKafkaAdminOp;
use rdkafka::{ClientContext, TopicPartitionList};

/// An object of the library, and the function that frees it.
struct Owned<T>(*mut T, unsafe extern "C" fn(*mut T));

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        if !self.0.is_null() {
            // SAFETY: the library has made it, and nothing else frees it.
            unsafe { (self.1)(self.0) }
        }
    }
}

/// Asks one broker. It is 0 before Kafka 2.8.
pub(crate) fn topic_id<C: ClientContext>(
    client: &Client<C>,
    (topic, broker): (&str, i32),
    timeout: Duration,
) -> Result<u128, RDKafkaErrorCode> {
    let name = CString::new(topic).map_err(|_| RDKafkaErrorCode::InvalidTopic)?;
    let (handle, timeout_ms) = (client.native_ptr(), timeout.as_millis().clamp(1, 3_600_000) as i32);
    let mut text: [c_char; 256] = [0; 256];
    // SAFETY: the client outlives this block, and the request copies its arguments. The results belong to the event, which is freed last
    // of all that is read. Each pointer is checked where the library may give null.
    unsafe {
        let topics = Owned(
            c::rd_kafka_TopicCollection_of_topic_names(&mut name.as_ptr(), 1),
            c::rd_kafka_TopicCollection_destroy,
        );
        let kind = RDKafkaAdminOp::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;
        let options = Owned(c::rd_kafka_AdminOptions_new(handle, kind), c::rd_kafka_AdminOptions_destroy);
        c::rd_kafka_AdminOptions_set_request_timeout(options.0, timeout_ms, text.as_mut_ptr(), text.len());
        c::rd_kafka_AdminOptions_set_broker(options.0, broker, text.as_mut_ptr(), text.len());
        let queue = Owned(c::rd_kafka_queue_new(handle), c::rd_kafka_queue_destroy);
        c::rd_kafka_DescribeTopics(handle, topics.0, options.0, queue.0);
        let event = Owned(c::rd_kafka_queue_poll(queue.0, timeout_ms + 1000), c::rd_kafka_event_destroy);
        if event.0.is_null() {
            return Err(RDKafkaErrorCode::OperationTimedOut);
        }
        let (code, result) =
            (c::rd_kafka_event_error(event.0).into(), c::rd_kafka_event_DescribeTopics_result(event.0));
        if code != RDKafkaErrorCode::NoError || result.is_null() {
            return Err(code);
        }
        let mut count = 0;
        let described = c::rd_kafka_DescribeTopics_result_topics(result, &mut count);
        if count == 0 {
            return Err(RDKafkaErrorCode::UnknownTopic);
        }
        let error = c::rd_kafka_TopicDescription_error(*described);
        if !error.is_null() {
            return Err(c::rd_kafka_error_code(error).into());
        }
        let id = c::rd_kafka_TopicDescription_topic_id(*described);
        let (high, low) = (c::rd_kafka_Uuid_most_significant_bits(id), c::rd_kafka_Uuid_least_significant_bits(id));
        Ok(u128::from(high as u64) << 64 | u128::from(low as u64))
    }
}

/// The one of so many partitions, at least one, that the default partitioner gives a key.
pub(crate) fn partition_of(key: &[u8], count: i32) -> i32 {
    let (topic, bytes) = (std::ptr::null(), key.as_ptr().cast());
    // SAFETY: this partitioner reads only the key, which is borrowed.
    unsafe { c::rd_kafka_msg_partitioner_murmur2(topic, bytes, key.len(), count.max(1), null_mut(), null_mut()) }
}

/// Queues records of a key and a value, without headers. It looks the topic up and reads the clock once for all.
///
/// An error has the number of the first record that was refused. After a full queue, no later one was taken.
pub(crate) fn produce<'a, C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    records: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
) -> Result<(), (usize, RDKafkaErrorCode)> {
    const BY_KEY: i32 = -1;
    let name = CString::new(topic).map_err(|_| (0, RDKafkaErrorCode::InvalidTopic))?;
    let mut messages = Vec::from_iter(records.map(|(key, value)| c::rd_kafka_message_t {
        err: c::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR,
        rkt: null_mut(),
        partition: BY_KEY,
        payload: value.map_or(null_mut(), |value| value.as_ptr().cast_mut().cast()),
        len: value.map_or(0, <[u8]>::len),
        key: key.as_ptr().cast_mut().cast(),
        key_len: key.len(),
        offset: 0,
        _private: null_mut(),
    }));
    let count = i32::try_from(messages.len()).map_err(|_| (0, RDKafkaErrorCode::InvalidArgument))?;
    // SAFETY: the client outlives this block. The library copies the keys and values, and writes only the messages' `err`.
    unsafe {
        let topic =
            Owned(c::rd_kafka_topic_new(client.native_ptr(), name.as_ptr(), null_mut()), c::rd_kafka_topic_destroy);
        if topic.0.is_null() {
            return Err((0, c::rd_kafka_last_error().into()));
        }
        c::rd_kafka_produce_batch(topic.0, BY_KEY, c::RD_KAFKA_MSG_F_COPY, messages.as_mut_ptr(), count);
    }
    let mut codes = messages.iter().map(|message| RDKafkaErrorCode::from(message.err)).enumerate();
    codes.find(|(_, code)| *code != RDKafkaErrorCode::NoError).map_or(Ok(()), Err)
}

/// Sends a producer's records without lingering, and waits until it has none, or for `limit`. A refused one stays until it is polled.
pub(crate) fn flush<C: ClientContext>(client: &Client<C>, limit: Duration) {
    // SAFETY: the client is borrowed.
    unsafe { c::rd_kafka_flush(client.native_ptr(), limit.as_millis().min(3_600_000) as i32) };
}

/// The epoch of the leader that wrote a record, if its format has one.
#[inline]
pub(crate) fn leader_epoch(record: &BorrowedMessage<'_>) -> Option<u32> {
    // SAFETY: the record is borrowed.
    unsafe { c::rd_kafka_message_leader_epoch(record.ptr()) }.try_into().ok()
}

/// The value of the last header of this name, unless it is null. The crate's own iterator panics at a name that is not UTF-8.
pub(crate) fn last_header<'a>(record: &'a BorrowedMessage<'_>, name: &CStr) -> Option<&'a [u8]> {
    let (mut headers, mut value, mut size) = (null_mut(), std::ptr::null(), 0);
    let is_ok = |code| RDKafkaErrorCode::from(code) == RDKafkaErrorCode::NoError;
    // SAFETY: the headers and their values belong to the record, which is borrowed. Each pointer is read only after a success.
    unsafe {
        let is_found = is_ok(c::rd_kafka_message_headers(record.ptr(), &mut headers))
            && is_ok(c::rd_kafka_header_get_last(headers, name.as_ptr(), &mut value, &mut size));
        (is_found && !value.is_null()).then(|| std::slice::from_raw_parts(value.cast(), size))
    }
}

/// Panics beyond the list's end.
fn item(list: &TopicPartitionList, at: usize) -> *mut c::rd_kafka_topic_partition_t {
    assert!(at < list.count(), "the list has no such item");
    // SAFETY: the list has that many items.
    unsafe { (*list.ptr()).elems.add(at) }
}

pub(crate) fn item_epoch(list: &TopicPartitionList, at: usize) -> Option<u32> {
    // SAFETY: the item lives as long as the list.
    unsafe { c::rd_kafka_topic_partition_get_leader_epoch(item(list, at)) }.try_into().ok()
}

pub(crate) fn set_item_epoch(list: &mut TopicPartitionList, at: usize, epoch: u32) {
    // SAFETY: the item lives as long as the list, which is borrowed for writing.
    unsafe { c::rd_kafka_topic_partition_set_leader_epoch(item(list, at), epoch as i32) }
}

/// Gives a client the token for its next authentications. `extensions` has each name followed by its value.
pub(crate) fn set_token<C: ClientContext>(
    client: &Client<C>,
    (token, expires_ms): (&CStr, u64),
    extensions: &[CString],
) -> Result<(), String> {
    let mut extensions = Vec::from_iter(extensions.iter().map(|text| text.as_ptr()));
    let mut text: [c_char; 256] = [0; 256];
    // SAFETY: the library copies the strings, and ends the text of an error within its buffer.
    unsafe {
        let code = c::rd_kafka_oauthbearer_set_token(
            client.native_ptr(),
            token.as_ptr(),
            expires_ms as i64,
            c"ringfleet".as_ptr(),
            extensions.as_mut_ptr(),
            extensions.len(),
            text.as_mut_ptr(),
            text.len(),
        );
        match code.into() {
            RDKafkaErrorCode::NoError => Ok(()),
            _ => Err(CStr::from_ptr(text.as_ptr()).to_string_lossy().into_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_env::Env;

    use crate::kafka::Settings;

    /// It runs itself in a process of its own, in which OpenSSL's teardown would abort.
    #[test]
    fn a_process_exits_without_tearing_openssl_down_under_its_clients() {
        const CHILD: &str = "RINGFLEET_TEST_CHILD";
        unsafe extern "C" {
            fn OPENSSL_atexit(handler: extern "C" fn()) -> std::ffi::c_int;
        }
        extern "C" fn abort() {
            std::process::abort();
        }
        if std::env::var_os(CHILD).is_none() {
            let mut child = std::process::Command::new(std::env::current_exe().unwrap());
            let ended = child.arg("without_tearing_openssl_down").env(CHILD, "1").output().unwrap();
            assert!(ended.status.success() && String::from_utf8_lossy(&ended.stdout).contains("1 passed"), "{ended:?}");
            return;
        }
        let test = async |env: Env| {
            let silent = env.listen_tcp(([127, 0, 0, 1], 0).into()).unwrap();
            let mut settings = Settings::plain(&env, silent.local_addr().unwrap().to_string(), "t", "g");
            settings.properties.push(("security.protocol".to_owned(), "ssl".to_owned()));
            std::mem::forget((settings.reader(1).unwrap(), silent));
        };
        Env::run_tokio(1, test).unwrap();
        // SAFETY: the handler lives as long as the process.
        assert_eq!(unsafe { OPENSSL_atexit(abort) }, 1);
    }
}
