//! CSV and TSV.

use super::{check, contents, rejects, saved};

const TABLE: &str = "id¦text¦size\n001¦\"Café, \"\"noir\"\"; a|b\"¦1.5\n002¦\"two\n\n  lines\"¦2\n003¦5\" disk¦3\n";
const PROMPTS: [&str; 3] = ["Café, \"noir\"; a|b", "two\n\n  lines", "5\" disk"];

#[test]
fn variants_equal_the_clean_table() {
    let layouts = [
        TABLE.to_owned(),
        format!("Survey, March\n\n{TABLE}"),
        format!("Text¦¦\n¦¦\n{TABLE}"),
        format!("Exported:¦today\nBy¦me\n{TABLE}"),
        format!("sep=¦\n{TABLE}"),
        format!("\n\n{TABLE}¦¦\n  \n"),
        TABLE.replace("id¦text", "ID ¦TEXT\u{a0}"),
        TABLE.replace("\n002", "\n¦¦\nid¦text¦size\n002"),
        TABLE.replace('¦', " ¦"),
    ];
    for layout in &layouts {
        for delimiter in [",", ";", "\t", "|"] {
            check("a.csv&column=text", layout.replace('¦', delimiter), &PROMPTS);
            check("prompt={text}", layout.replace('¦', delimiter), &PROMPTS);
        }
    }
    for file in saved(&layouts[1].replace('¦', ";")) {
        check("type=text/csv&column=text", file, &PROMPTS);
    }
    check("column=text&delimiter=~", TABLE.replace('¦', "~"), &PROMPTS);
}

#[test]
fn one_column_keeps_its_commas_and_loses_its_header() {
    for name in ["a.csv", "a.txt", ""] {
        check(name, "\"prompt\"\n\"a, b\"\n\"c\\n\"\n", &["a, b", "c\\n"]);
        check(name, "Question\nHello, world\nYes, please\n", &["Hello, world", "Yes, please"]);
    }
    check("a.csv", "prompt\n\"Hello\" in French\nprompt\n", &["\"Hello\" in French", "prompt"]);
    check("a.csv", "My list\n\nprompt\na\n", &["a"]);
    check("a.csv", "Prompts\n\ntext\na\n", &["a"]);
    check("a.csv", "Why?\nWell, how?\n", &["Why?", "Well, how?"]);
    check("a.csv&header_row=0", "cat\ndog, wolf\n", &["cat", "dog, wolf"]);
    check("a.csv&header_row=0&column=2", "1;cat\n2;dog\n", &["cat", "dog"]);
    check("a.csv", "review_text\nIt was good.\n\x1a", &["It was good."]);
    rejects("a.txt", "Say hello\nSay goodbye\n\nfeedback\nSay cat", "line 4 may be a header");
    rejects("a.csv", "Say hello\nSay goodbye\n\nfeedback\nSay cat", "may be data");
    rejects("a.csv", "hello\nWhy?\nHow?", "header_row: is required");
    rejects("a.csv", "Customer feedback about the product\nIt works well", "header_row: is required");
    for file in ["cat\ndog", "Questions from March and April\n\nWhy?", "How was it?\nGood.\nBad.", "Why?\nprompt\na"] {
        rejects("a.csv", file, "header_row: is required");
    }
    rejects("a.txt", "\"Frage\"\n\"a b\"\n\"c d\"\n", "CSV header");
    rejects("type=application/jsonl", "\"prompt\"\n\"a\"\n", "CSV header");
}

#[test]
fn cells_keep_the_text_that_was_written() {
    check("a.csv", "id, prompt\n1, Hello\n", &["Hello"]);
    check("a.tsv", "prompt\tid\n\"Hi\" in \"French\"\t\"1\"\n\"\"\"Hi\"\"\"\t2\n", &["\"Hi\" in \"French\"", "\"Hi\""]);
    check("a.csv", "id,prompt\n1,\"a\n,,\n\nb\"\n\u{feff}\"2\",c", &["a\n,,\n\nb", "c"]);
    check("a.csv&column=prompt", "id,prompt,x\n1,\"a, b \" ,x\n2,\"c \"  ,x\n", &["a, b", "c"]);
    let long = "é, \"a\"\n".repeat(10_000) + "end";
    check("a.csv", format!("id,prompt\n1,\"{}\"\n2,b\n", long.replace('"', "\"\"")), &[&long, "b"]);
}

#[test]
fn malformed_tables_name_the_cause() {
    for (file, cause) in [
        ("id,prompt\n1,\"a\n2,b\n", "line 2 has an unclosed quote"),
        ("id,prompt\n1,\"a\n2,\"b\"\n", "line 2 has an unclosed quote"),
        ("id,prompt\n1,a\n\n2,\"b", "line 4 has an unclosed quote"),
        ("id,prompt\n1,\"a\"\"\n2,b\n", "line 2 has an unclosed quote"),
        ("id,prompt\n1,\"a, b\" c\n", "line 2 has an unclosed quote"),
        ("id,prompt\n1,\"say \\\"a\\\"\"\n", "line 2 has an unclosed quote"),
        ("id, prompt\n1, \"a, b\"\n", "line 2 has a space before an opening quote"),
        ("\"id\", \"prompt\"\n1, a\n", "line 1 has a space before an opening quote"),
        ("id,prompt\n\n1,Hello, world\n", "row 3: has 3 cells instead of 2"),
        ("id,prompt,note\n1,a,\n2,Hello, world,\n", "row 3: has 4 cells"),
        ("id,prompt,note\n2,Hello, world,\n", "row 2: has 4 cells"),
        ("id,prompt\n1,a\nb\n", "row 3: column `prompt` is missing"),
        ("id,prompt\n1,\n", "row 2: prompt: the row is empty"),
        ("prompt,prompt\na,b\n", "columns 1 and 2"),
        ("id;text\n1;a\n", "choose from `id`, `text`"),
        ("kind,text\nnote,a\nprompt,b\nnote,c\n", "may be data"),
        ("prompt,size\na,1\nTotal,1\n", "totals row"),
        ("prompt,size\n,kg\na,1\n", "row of units"),
        ("id,prompt\n", "no data rows"),
        ("```csv\nprompt\na\n```", "code fence"),
    ] {
        rejects("a.csv", file, cause);
    }
    rejects("a.csv", format!("id,prompt\n{}", "a,".repeat(2_000)), "1024 columns");
    rejects("a.csv", format!("id,prompt\n1,a{}", ",".repeat(20_000)), "1024 columns");
    rejects("a.csv", format!("id,prompt\n1,a{}", ",".repeat(5 << 20)), "1024 columns");
    let wide = |cell: &str| (0..1_025).map(|number| format!("{cell}{number}")).collect::<Vec<_>>().join(",");
    for settings in ["a.csv", "a.csv&header_row=1", "a.csv&header_row=0", "a.csv&column=c1"] {
        rejects(settings, format!("{}\n{}\n", wide("c"), wide("v")), "1024 columns");
        rejects(settings, format!("{}\n{}\n", wide("c"), wide("v")).replace(',', ";"), "1024 columns");
    }
    check("a.csv&header_row=1", "prompt,size\nTotal,1\n", &["Total"]);
    check("a.csv", "id,prompt\n1,a,\n2,b,\n", &["a", "b"]);
    check("a.csv", ",prompt,x,x\n0,a\n1,b,,\n", &["a", "b"]);
}

#[test]
fn columns_set_the_fields_that_they_are_named_after() {
    let file = "Custom ID,prompt,System Prompt,priority,model,note\n007,a,Be brief,2,,=A1\n";
    let found = contents("a.csv", file).expect("the table is valid");
    let fields = r#""prompt":"a","custom_id":"007","system_prompt":"Be brief","priority":2"#;
    assert_eq!(found.messages, [format!(r#"{{{fields},"cells":["007","a","Be brief","2","","=A1"]}}"#)]);
    assert_eq!(found.layout.columns[0], "Custom ID");
    assert!(found.notes.contains("`System Prompt` sets") && found.notes.contains("model: `note`"), "{found:?}");

    let found = contents("a.csv&column=review", "Model,Priority,Review\nGolf,10,Good\n");
    assert_eq!(found.expect("the table is valid").messages, [r#"{"prompt":"Good","cells":["Golf","10","Good"]}"#]);

    let found = contents("a.csv&prompt=Sell the {model}&id_column=key", "key,model,priority\nK-1,Golf,High\n");
    let expected = r#"{"prompt":"Sell the Golf","custom_id":"K-1","cells":["K-1","Golf","High"]}"#;
    assert_eq!(found.expect("the table is valid").messages, [expected]);
}
