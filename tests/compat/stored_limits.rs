//! Pins what is stored of a limit: its fields and its keys. Never rewrite these constants.

use tollgate_limiter::{Key, Limit, LimitId, LimitName, Region};
use tollgate_node::{decode, encode};

/// A limit with every field, as cluster version 21 stores it.
const LIMIT: &str = concat!(
    r#"{"name":"a","prefix":"app","selectors":[{"label":"ip","any_of":["10.0.0.0/8"]}],"#,
    r#""exceptions":[[{"label":"user","any_of":["ann"]}]],"replaces":["b"],"unit":"tokens","by":["user"],"#,
    r#""spans_prefixes":true,"scope":"Region","algorithm":{"Concurrency":{"permits":5,"ttl_ns":9}},"#,
    r#""adaptive":{"Concurrency":{"permits":2,"ttl_ns":9}},"is_shared":true,"is_ban":true,"consistency":"Eventual","#,
    r#""on_unavailable":"Deny","shadow":true,"reservation_ttl_ns":7,"max_debt":3,"max_loss":0,"#,
    r#""slices":{"max_permille":100,"ttl_ns":8}}"#,
);

/// The end of that limit, with the fields of one that has been edited or has a default algorithm.
const EDITED: &str = r#""ttl_ns":8},"is_default_window":true,"origin":{"name":"b","labels":["org"],"unit":null}"#;

/// The fields of a limit that treats its keys differently, before the next field.
const PER_KEY: &str = concat!(
    r#""rate_by":{"label":"plan","values":{"pro":9},"fallback":0},"anchor":"day","#,
    r#""lockout":[1000,2000,0,0,0,0,0,0],"adaptive""#,
);

/// Parts of that limit, each with the other values that it can have.
const VARIANTS: [(&str, &[&str]); 5] = [
    (r#""adaptive""#, &[PER_KEY]),
    (r#""ttl_ns":8}"#, &[EDITED]),
    (r#""Eventual""#, &[r#""Exact""#]),
    (r#""Deny""#, &[r#""Local""#, r#""Allow""#]),
    (
        r#"{"Concurrency":{"permits":5,"ttl_ns":9}}"#,
        &[
            r#"{"TokenBucket":{"rate":1,"per_ns":9,"burst":2,"ticks_per_unit":9,"ticks_per_ns":1}}"#,
            r#"{"LeakyBucket":{"rate":1,"per_ns":9,"burst":2,"ticks_per_unit":9,"ticks_per_ns":1}}"#,
            r#"{"SlidingWindow":{"units":5,"window_ns":9}}"#,
            r#"{"FixedWindow":[{"units":5,"window_ns":9},null]}"#,
            r#"{"FixedWindow":[{"units":5,"window_ns":9},{"Day":null}]}"#,
            r#"{"FixedWindow":[{"units":5,"window_ns":9},{"Week":null}]}"#,
            r#"{"FixedWindow":[{"units":5,"window_ns":9},{"Month":"Europe/Prague"}]}"#,
            r#"{"FixedWindow":[{"units":5,"window_ns":9},{"Anchored":["Europe/Prague",null]}]}"#,
        ],
    ),
];

#[test]
fn a_stored_limit_keeps_every_field_and_variant() {
    let variants = VARIANTS.iter().flat_map(|(part, others)| others.iter().map(|other| LIMIT.replace(*part, other)));
    for stored in variants.chain([LIMIT.to_owned()]) {
        let limit: Limit = decode(&encode(&stored)).unwrap_or_else(|error| panic!("{stored}: {error}"));
        assert_eq!(decode::<String>(&encode(&limit)).unwrap(), stored);
    }
}

#[test]
fn the_key_of_a_regional_bucket_is_stable() {
    let key = Key::of_bucket("app", &LimitName::new("pro").expect("a name"), [Some("42")]);
    let region = Region::new("eu", &[4, 5, 6], 12).expect("a region");
    assert_eq!(format!("{:?}", region.place(key)), "Key(71c884ad802b784975319aa7d058990e)");
    assert_eq!(Region::default().place(key), key);
}

#[test]
fn the_key_of_an_edited_limit_is_stable() {
    let limit: Limit = decode(&encode(&LIMIT.replace(r#""ttl_ns":8}"#, EDITED))).expect("a stored limit");
    assert_eq!(
        format!("{:?}", limit.key_with_id(LimitId(0), "app", |_| Some("42"))),
        "Key(bd4f6dee4e1ea2d3c69ec586f2d7cdbb)"
    );
}
