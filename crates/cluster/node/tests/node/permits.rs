//! Tests permit expiry and renewal.

use std::time::Duration;

use tollgate_limiter::{Algorithm, Limit};
use tollgate_node::{RenewError, SettleReservationError};

use crate::harness::{Fixture, SECOND, limit, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

fn one_permit(name: &str, ttl_ns: i64) -> Limit {
    Limit { reservation_ttl_ns: ttl_ns, ..limit(name, Algorithm::Concurrency { permits: 1, ttl_ns }) }
}

#[tokio::test]
async fn a_short_permit_ends_neither_a_long_one_nor_the_settlement_of_units() {
    let fixture = Fixture::start(vec![
        one_permit("long", HOUR),
        one_permit("short", SECOND),
        limit("units", token_bucket(1, HOUR, 10)),
    ])
    .await;
    // Which part decides a settlement depends on the user.
    for user in ["a", "b", "c", "d", "e", "f"] {
        let token = fixture.reservation(&fixture.acquire(user, 1).await, 1);
        fixture.clock.pass(2 * SECOND);
        let denied = fixture.acquire(user, 1).await;
        assert!(denied.denying().map(|decided| decided.limit.name.as_str()).eq(["long"]), "{denied:?}");
        assert_eq!(fixture.settle(&token, 5).await.map(|settled| settled.charged), Ok(4));
        assert!(fixture.acquire(user, 1).await.allowed);
    }
}

#[tokio::test]
async fn a_renewed_permit_survives_a_crash_and_keeps_its_reservation_open() {
    let mut fixture = Fixture::start(vec![one_permit("slot", HOUR), limit("units", token_bucket(1, HOUR, 10))]).await;
    let token = fixture.reservation(&fixture.acquire("u", 1).await, 1);
    for _ in 0..3 {
        assert_eq!(fixture.node.renew(&token).await, Ok(Duration::from_secs(3_600)));
        fixture = fixture.crash_and_restart(|clock| clock.pass(HOUR - SECOND)).await;
        assert!(!fixture.acquire("u", 1).await.allowed);
    }

    assert_eq!(fixture.settle(&token, 3).await.map(|settled| settled.charged), Ok(2));
    assert_eq!(fixture.settle(&token, 3).await, Err(SettleReservationError::AlreadySettled));
    assert_eq!(fixture.node.renew(&token).await, Err(RenewError::Expired));
    assert!(fixture.acquire("u", 1).await.allowed);
}

#[tokio::test]
async fn an_expired_permit_is_not_renewed() {
    let fixture = Fixture::start(vec![one_permit("slot", SECOND)]).await;
    let token = fixture.reservation(&fixture.acquire("u", 1).await, 1);
    fixture.clock.pass(SECOND);
    assert_eq!(fixture.node.renew(&token).await, Err(RenewError::Expired));
    assert_eq!(fixture.node.renew("unknown").await, Err(RenewError::Unknown));
}
