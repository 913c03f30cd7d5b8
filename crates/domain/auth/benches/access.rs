//! Benchmarks token verification, which runs for every authenticated request.

use std::hint::black_box;

use criterion::{Criterion, criterion_group, criterion_main};
use tollgate_auth::{Credential, Scope, Scopes, Token, TokenKey, Tokens};

/// As many as a large company has.
const TOKENS: u128 = 1_000;

fn judge(criterion: &mut Criterion) {
    let key = TokenKey::new(&[7; 32]);
    let mut tokens = Tokens::default();
    let mut text = String::new();
    for number in 0..TOKENS {
        let mut state = number;
        text = Credential::generate(|| {
            state = state.wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645).wrapping_add(0x9e37_79b9_7f4a_7c15);
            state
        });
        let credential = Credential::parse(&text).expect("it is one");
        let scopes = Scopes::from_iter([Scope::Acquire]);
        assert!(tokens.add(credential.id, Token::new("ci".to_owned(), scopes, 0, &credential, &key)));
    }
    criterion.bench_function("judge a token among a thousand", |bencher| {
        bencher.iter(|| tokens.judge(black_box(&text), &key, 0).is_ok());
    });
}

criterion_group!(benches, judge);
criterion_main!(benches);
