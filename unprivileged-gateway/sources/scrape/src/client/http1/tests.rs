//! Tests unusual responses, each read at once and in pieces of a few bytes.

use super::*;
use proptest::prelude::*;

/// Returns the content type, the body, and whether the connection is kept. Reads return at most `piece` bytes.
async fn exchange(response: &[u8], piece: usize) -> Result<(String, String, bool), String> {
    let (ours, mut theirs) = tokio::io::duplex(piece);
    let serve = async move {
        theirs.write_all(response).await.ok();
    };
    let read = async {
        let mut response = send(tokio::io::join(ours, tokio::io::sink()), &Request::new(())).await?;
        let mut body = Vec::new();
        while let Some(data) = response.data().await? {
            body.extend_from_slice(&data);
        }
        let content_type = response.head.content_type.clone();
        Ok((content_type, String::from_utf8_lossy(&body).into_owned(), response.into_idle().is_some()))
    };
    tokio::join!(read, serve).0.map_err(|error: io::Error| error.to_string())
}

/// `|` stands for CR LF, and `OK` for a status line.
fn wire(text: &str) -> Vec<u8> {
    text.replace("OK|", "HTTP/1.1 200 OK|").replace('|', "\r\n").into_bytes()
}

#[tokio::test]
async fn what_go_accepts_is_read_and_the_connection_is_kept_only_if_that_is_safe() {
    let table = [
        ("OK|Server : a|Device Name: ä|Empty:|content-LENGTH:\t004 ||x 1\n", true),
        ("OK|Content-Length : 2||x 1\n", false),
        ("OK|Server: a| Content-Length: 2|Content-Length:|\t4| ||x 1\n", true),
        ("HTTP/1.1  200  Fine|Content-Length: 4|Content-Length: 4||x 1\n", true),
        ("|HTTP/1.2 200\nContent-Length: 4\n\nx 1\n", true),
        ("HTTP/1.0 200 |Transfer-Encoding: chunked|Content-Length: 4||x 1\n", false),
        ("HTTP/1.0 200 |Connection: Keep-Alive|Content-Length: 4||x 1\n", true),
        ("OK|Connection: a|Connection: b, Close|Content-Length: 4||x 1\n", false),
        ("HTTP/1.1 100 Continue||HTTP/1.1 103 Hints|Content-Length: 9||OK|Content-Length: 4||x 1\n", true),
        ("OK|Content-Length: 9|Transfer-Encoding: Chunked||02 ;a=b|x |2|1\n|0|Sum: 1||", true),
        ("OK||x 1\n", false),
    ];
    for ((text, is_kept), piece) in table.into_iter().flat_map(|row| [(row, 1), (row, 5), (row, 1 << 16)]) {
        assert_eq!(exchange(&wire(text), piece).await, Ok((String::new(), "x 1\n".to_owned(), is_kept)), "{text}");
    }
    let followed = exchange(&wire("OK|Content-Length: 4||x 1\nmore"), 1 << 16).await;
    assert_eq!(followed, Ok((String::new(), "x 1\n".to_owned(), false)));
}

#[tokio::test]
async fn a_head_may_have_ten_mib_and_the_first_content_type_counts() {
    let head = |filler: String| wire(&format!("OK|Content-Type: a;| b|{filler}Content-Type: c||x 1\n"));
    for filler in
        ["A: b|".repeat(20_000), format!("A: {}|", "b".repeat(9 << 20)), format!("{}: b|", "a".repeat(1 << 17))]
    {
        assert_eq!(exchange(&head(filler), 1 << 16).await, Ok(("a; b".to_owned(), "x 1\n".to_owned(), false)));
    }
    let endless = exchange(&head(format!("A: {}|", "b".repeat(HEAD_BYTES_MAX))), 1 << 16).await;
    assert_eq!(endless, Err("the headers are larger than 10 MiB".to_owned()));
}

#[tokio::test]
async fn a_response_that_may_be_incomplete_is_refused_with_the_reason() {
    let table = [
        ("", "closed without a response"),
        ("x 1\n", "does not begin with an HTTP status line: \"x 1\""),
        ("\x15\x03\x01\n", "set `scheme: https`"),
        ("OK|Server: a|", "closed before the end"),
        ("OK|x 1\n|", "a header has no colon"),
        ("OK|Content-Length: 3|Content-Length: 4||x 1\n", "is not a number or differs"),
        ("OK|Content-Length: +4||x 1\n", "is not a number or differs"),
        ("OK|Content-Length: 5||x 1\n", "closed before the end"),
        ("OK|Transfer-Encoding: chunked||4|x 1\n|", "closed before the end"),
        ("OK|Transfer-Encoding: chunked||3|x 12|0||", "longer than its size"),
        ("OK|Transfer-Encoding: chunked||x 1\n", "not a hexadecimal number"),
    ];
    for (text, wanted) in table {
        let why = exchange(&wire(text), 7).await.expect_err(text);
        assert!(why.contains(wanted), "{text}: {why}");
    }
}

proptest! {
    #[test]
    fn the_result_does_not_depend_on_how_the_bytes_arrive(
        text in "OK\\|(Content-Length: [0-9]|Transfer-Encoding: chunked|[|\r\n :;a0-3]|\\|){0,24}",
        piece in 1..9_usize,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let body = |piece| runtime.block_on(exchange(&wire(&text), piece)).map(|(_, body, _)| body);
        prop_assert_eq!(body(piece), body(1 << 16));
    }
}
