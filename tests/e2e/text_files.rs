//! Tests that a file's encoding and line endings do not change its meaning.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;
use tollgate_test_support::binary::run;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::node::{Home, Node};

const LIMIT: &str = "name: nordic\nmatch: {country: no, mode: [on, y], city: Tromsø}\nrate: 1e3\nper: 1h\n";

/// Returns `text` as Notepad, PowerShell and an editor with CR line endings save it.
fn saved_forms(text: &str) -> [Vec<u8>; 3] {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [windows.into_bytes(), utf16, text.replace('\n', "\r").into_bytes()]
}

fn definition(node: &Node) -> Value {
    let mut limit: Value = serde_json::from_str(&run(&node.url, "limits get nordic --json", 0)).expect("JSON");
    limit["source"].take();
    limit
}

#[test]
fn limits_put_reads_a_limit_as_the_configuration_does() {
    let home = Home::new();
    let [_, utf16, _] = saved_forms(&format!("limits:\n- {}", LIMIT.replace('\n', "\n  ")));
    fs::write(home.config(), utf16).expect("it is written");
    let configured = definition(&home.start());
    assert_eq!(configured["match"]["country"], "no");
    assert_eq!(configured["match"]["city"], "Tromsø");

    let node = Node::start();
    let file = node.home.path().join("limit.yaml");
    for content in saved_forms(LIMIT) {
        fs::write(&file, content).expect("it is written");
        run(&node.url, &format!("limits put {}", file.display()), 0);
        assert_eq!(definition(&node), configured);
    }

    let latin1: Vec<u8> = LIMIT.chars().map(|letter| u8::try_from(letter).expect("Latin-1")).collect();
    fs::write(&file, latin1).expect("it is written");
    let error = run(&node.url, &format!("limits put {}", file.display()), 2);
    assert!(error.contains("line 2 is not valid UTF-8; save the file as UTF-8"), "{error}");

    fs::write(&file, format!("{LIMIT}shadow: yes\n")).expect("it is written");
    run(&node.url, &format!("limits put {}", file.display()), 0);
    let shadowed = definition(&node);
    assert_eq!((&shadowed["shadow"], &shadowed["match"]), (&Value::Bool(true), &configured["match"]));
}

#[tokio::test]
async fn a_resaved_master_key_opens_a_resaved_backup() {
    let key = "a".repeat(64);
    let old = Home::with_config(&format!("secrets: {{master_key: '{key}'}}")).start();
    let file = old.home.path().join("file");
    let path = file.display();
    fs::write(&file, LIMIT).expect("it is written");
    run(&old.url, &format!("limits put {path}"), 0);
    fs::write(&file, &saved_forms("sk-example\n")[1]).expect("it is written");
    run(&old.url, &format!("providers add example --kind openai --base-url {} --api-key-file {path}", old.url), 0);
    let backup = run(&old.url, "backup", 0);

    let key_file = old.home.path().join("master.key");
    fs::write(&key_file, &saved_forms(&format!("{key}\n"))[1]).expect("it is written");
    fs::set_permissions(&key_file, fs::Permissions::from_mode(0o600)).expect("it is ours");
    let new = Home::with_config(&format!("secrets: {{master_key_file: {key_file:?}}}")).start();

    for content in saved_forms(&backup) {
        fs::write(&file, &content).expect("it is written");
        let request = client().post(format!("{}/v1/restore?replace=true", new.url)).body(content);
        assert_eq!(request.send_checked().await.expect("it responds").status(), 200);
        assert_eq!(definition(&new), definition(&old));
        assert!(run(&new.url, &format!("restore --replace {path}"), 0).starts_with("nothing to restore"));
    }
}
