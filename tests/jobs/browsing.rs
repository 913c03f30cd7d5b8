//! Tests error summaries, filtered lists and file previews.

use reqwest::Method;
use serde_json::{Value, json};

use crate::service::Service;

/// Returns one field of each element of a list.
fn column(list: &Value, field: &str) -> Value {
    list.as_array().expect("the response has a list").iter().map(|each| each[field].clone()).collect()
}

#[tokio::test]
async fn failures_are_counted_and_filtered_by_batch_and_queue() {
    let service = Service::start(1, json!({"attempts": 1})).await;
    let mut ids = Vec::new();
    for messages in [json!(["/status 400\na"]), json!(["Äpfel", "/status 400\nb", "/status 500\nc"]), json!(["d"])] {
        let id = service.submit(&json!({"messages": messages})).await;
        service.ended(0, &id).await;
        ids.push(id);
    }
    let [first, second, third] = [0, 1, 2].map(|index| format!("/v1/batches/{}", ids[index]));
    let queue = "/v1/queues/mail";

    for (path, list, field, expected) in [
        (format!("{first}/errors"), "classes", "count", json!([1])),
        (format!("{second}/errors"), "classes", "count", json!([1, 1])),
        (format!("{third}/errors"), "classes", "count", json!([])),
        (format!("{queue}/errors"), "classes", "count", json!([2, 1])),
        (format!("{queue}/errors"), "classes", "error_class", json!(["invalid", "provider"])),
        (format!("{second}/messages?search=%C3%A4PF"), "messages", "prompt", json!(["Äpfel"])),
        (format!("{second}/messages?search=pfel&state=failed"), "messages", "prompt", json!([])),
        (format!("{second}/messages?error_class=invalid"), "messages", "prompt", json!(["/status 400\nb"])),
        (format!("{queue}/dead?error_class=provider&limit=1"), "messages", "prompt", json!(["/status 500\nc"])),
        (format!("{queue}/dead?search=%0Ab&limit=1"), "messages", "prompt", json!(["/status 400\nb"])),
        (format!("{queue}/dead?limit=0"), "messages", "prompt", json!([])),
        ("/v1/batches?queue=mail&limit=2".to_owned(), "batches", "queue", json!(["mail", "mail"])),
        ("/v1/batches?queue=other".to_owned(), "batches", "queue", json!([])),
    ] {
        assert_eq!(column(&service.get(0, &path).await[list], field), expected, "{path}");
    }
    let summary = service.get(0, &format!("{first}/errors")).await;
    assert!(summary["complete"] == true && summary["classes"][0]["example"].is_string(), "{summary}");
}

#[tokio::test]
async fn a_preview_shows_a_table_before_its_prompt_column_is_chosen() {
    let service = Service::start(1, json!({})).await;
    let long = format!("Order;Text\n{}", format!("001;{}\n", "é".repeat(300)).repeat(9));
    let shortened = vec![json!(["001", format!("{}…", "é".repeat(200))]); 5];
    for (query, file, columns, rows) in [
        ("filename=a.csv", long.as_str(), json!(["Order", "Text"]), json!(shortened)),
        ("filename=a.csv&column=typo", "a,b\n1,2\n", json!(["a", "b"]), json!([["1", "2"]])),
        ("filename=a.csv&header_row=0", "a,b\n", json!(["1", "2"]), json!([["a", "b"]])),
        ("format=lines", "Why?\n", json!([]), json!([])),
        ("format=json", r#"{"messages": ["Why?"]}"#, json!([]), json!([])),
    ] {
        let path = format!("/v1/queues/mail/batches/preview?{query}");
        let answer = service.ask(0, Method::POST, &path, file.to_owned()).await;
        assert_eq!(answer.body, json!({"columns": columns, "rows": rows}), "{query}");
    }
    let answer = service.ask(0, Method::POST, "/v1/queues/mail/batches/preview?format=xlsx", "a,b\n").await;
    assert_eq!((answer.status, &answer.body["field"]), (400, &json!("file")));
    assert_eq!(service.get(0, "/v1/batches").await["batches"], json!([]));
}
