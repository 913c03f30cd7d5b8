//! Tests the log formats of servers, proxies and log collectors.

use crate::log_format::LogFormat;
use crate::log_time::rfc3339;

#[test]
fn the_client_is_found_or_the_line_is_refused() {
    let client = Some("198.51.100.7");
    for (fields, expected) in [
        ("www.example.com:80 198.51.100.7 - -", client),
        ("10.0.0.1:80 198.51.100.7 - ann", client),
        ("198.51.100.7, 10.0.0.1, 10.0.0.2 - -", client),
        ("198.51.100.7,10.0.0.1 - -", client),
        ("198.51.100.7:50412 - -", client),
        ("198.51.100.7 identity ann", client),
        ("198.51.100.7 - 10.0.0.1 - ann", client),
        ("nginx-1  | 198.51.100.7 - -", client),
        ("May 17 10:05:03 10.0.0.1 nginx[7]: 198.51.100.7 - -", client),
        ("<190>1 2015-05-17T10:05:03Z web nginx - - - 198.51.100.7 - -", client),
        ("[pod/web-0/nginx] 2015-05-17T10:05:03Z stdout F 198.51.100.7 - -", client),
        ("[2001:db8::1]:443 - -", Some("2001:db8::1")),
        ("2001:db8::1:443 - -", Some("2001:db8::1:443")),
        ("client.example - -", Some("client.example")),
        ("www.example.com:80 client.example - -", Some("client.example")),
        ("198.51.100.7 www.example.com - -", None),
        ("198.51.100.7 10.0.0.1 - -", None),
        ("unknown, 10.0.0.1 - -", None),
        ("- - -", None),
    ] {
        let line = format!(r#"{fields} [17/May/2015:10:05:03 +0000] "GET /{{ HTTP/1.1" 200 5"#);
        assert_eq!(LogFormat::Auto.read(&line, |line| line.address.to_owned()).ok().as_deref(), expected, "{fields}");
    }
}

fn read(format: &str, line: &str) -> Result<String, String> {
    let read = format.parse::<LogFormat>()?.read(line, |line| {
        [line.address, &rfc3339(line.at), line.method, line.target, line.status.unwrap_or("-")].join(" ")
    });
    read.map_err(|problem| problem.to_string())
}

#[test]
fn all_formats_give_the_same_request() {
    for (format, line) in [
        ("common", r#"192.0.2.7 - - [17/May/2015:10:05:03 +0000] "GET /a HTTP/1.1" 200 5"#),
        ("combined", r#"192.0.2.7 - ann [17/May/2015:10:05:03 +0000] "GET /a HTTP/1.1" 200 5 "-" "curl/8""#),
        (
            "vhost_combined",
            r#"example.com:80 192.0.2.7 - - [17/May/2015:10:05:03 +0000] "GET /a HTTP/1.1" 200 5 "-" "-""#,
        ),
        (
            "auto",
            r#"web-1 | { "remote_addr":"192.0.2.7","time_local":"17/May/2015:10:05:03 +0000","request":"GET /a HTTP/1.1","status":"200"}"#,
        ),
        (
            "caddy",
            r#"{"ts":1431857103.0,"request":{"remote_ip":"10.0.0.1","client_ip":"192.0.2.7","method":"GET","uri":"/a"},"status":200}"#,
        ),
        (
            "traefik",
            r#"{"ClientHost":"192.0.2.7","StartUTC":"2015-05-17T10:05:03Z","RequestMethod":"GET","RequestPath":"/a","DownstreamStatus":200}"#,
        ),
        (
            "envoy",
            r#"{"downstream_remote_address":"192.0.2.7:9","start_time":"2015-05-17T10:05:03.000Z","method":"GET","path":"/a","response_code":200}"#,
        ),
        (
            "$time_iso8601|$remote_addr|${took}s|$request|$status",
            "2015-05-17T12:05:03+02:00|192.0.2.7|0.1s|GET /a HTTP/2.0|200",
        ),
        (
            "$http_x_forwarded_for $time_local $status $request",
            "192.0.2.7, 10.0.0.1 17/May/2015:10:05:03 +0000 200 GET /a",
        ),
    ] {
        assert_eq!(read(format, line).as_deref(), Ok("192.0.2.7 2015-05-17T10:05:03Z GET /a 200"), "{format}");
    }
}

#[test]
fn a_wrong_format_or_line_is_told() {
    for (format, line, expected) in [
        ("apache", "", "expected auto"),
        ("$msec $request", "", "needs one of $remote_addr"),
        ("$msec$remote_addr", "", "nothing separates $msec"),
        ("$remote_addr [$msec]", "192.0.2.7 5", "does not match --format"),
        ("json", "text", "not a JSON object"),
        ("auto", r#"{"level":"info"}"#, "expected one of the fields remote_addr"),
        ("auto", r#"{"remote_addr":"::1","ts":1431857103000,"request":"GET /"}"#, "is not a time"),
    ] {
        let read = read(format, line);
        assert!(read.as_ref().is_err_and(|problem| problem.contains(expected)), "{format}: {read:?}");
    }
}
