//! Recognises the failed S3 requests that a wrong setting causes. `object_store` gives the service's error code only as text.

/// The content of the first XML element of that name.
fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}

/// What to change, if a setting is the cause of the error with this text. The rest of a response is left out: it may repeat a token.
pub(super) fn wrong_setting(bucket: &str, error: &str) -> Option<String> {
    let Some(code) = element(error, "Code") else { return without_code(bucket, error) };
    let advice = match code {
        "NoSuchBucket" => return Some(format!("the bucket {bucket} does not exist")),
        "InvalidBucketName" => format!("'{bucket}' is not the name of a bucket"),
        "InvalidAccessKeyId" => "the service does not know AWS_ACCESS_KEY_ID".to_owned(),
        "SignatureDoesNotMatch" => "AWS_SECRET_ACCESS_KEY is not the key of AWS_ACCESS_KEY_ID".to_owned(),
        "ExpiredToken" | "InvalidToken" | "InvalidTokenId" => "AWS_SESSION_TOKEN is invalid or has expired".to_owned(),
        "AuthorizationHeaderMalformed" | "InvalidRegion" => format!("check AWS_REGION for the bucket {bucket}"),
        "AccessDenied" => {
            format!("the credentials must permit reading, writing, listing and deleting in the bucket {bucket}")
        }
        _ => return None,
    };
    Some(format!("{advice} ({code}: {})", element(error, "Message").unwrap_or("no message")))
}

fn without_code(bucket: &str, error: &str) -> Option<String> {
    let from = |start: &str| error.find(start).map(|at| &error[at..]);
    if let Some(cause) = from("invalid peer certificate") {
        Some(format!("{cause}; check AWS_ENDPOINT, and for a private CA set SSL_CERT_FILE"))
    } else if error.contains("InvalidContentType") || error.contains("HTTP request to an HTTPS server") {
        Some("AWS_ENDPOINT has the wrong one of https:// and http://".to_owned())
    } else if error.contains("redirect without LOCATION") {
        Some(format!("the bucket {bucket} is not in the region that AWS_REGION names"))
    } else if error.contains("conditional put is disabled") {
        Some("AWS_CONDITIONAL_PUT disables the conditional writes that fence a failed node".to_owned())
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_names_the_setting_at_fault_and_an_outage_names_none() {
        let answer = |code: &str| {
            let body = format!("<Error><Code>{code}</Code><Message>no</Message><Request>hidden</Request></Error>");
            wrong_setting("state", &format!("Server returned non-2xx status code: {body}"))
        };
        for (code, named) in [
            ("NoSuchBucket", "bucket state"),
            ("AccessDenied", "bucket state"),
            ("SignatureDoesNotMatch", "AWS_SECRET_ACCESS_KEY"),
            ("ExpiredToken", "AWS_SESSION_TOKEN"),
            ("AuthorizationHeaderMalformed", "AWS_REGION"),
        ] {
            assert!(answer(code).is_some_and(|text| text.contains(named) && !text.contains("hidden")), "{code}");
        }
        for code in ["NoSuchKey", "PreconditionFailed", "ConditionalRequestConflict", "SlowDown", "InternalError"] {
            assert_eq!(answer(code), None);
        }
        assert_eq!(wrong_setting("state", "error sending request: Connection refused"), None);
    }
}
