//! Tests of a run in which the message `b` waits in a dead-letter queue.

use super::{System, system, tables};
use crate::outcome::{Doubt, Parked, Withheld};

pub(super) fn parked() -> Parked {
    let message = Withheld {
        queue: "work".into(),
        exchange: String::new(),
        routing_key: "work".into(),
        identity: None,
        position: 1,
    };
    Parked { messages: [message].into(), queues: ["queue".to_owned()].into(), is_of_outage: true, ..Parked::default() }
}

fn shop(usual: &'static str, without: &'static str) -> System<'static> {
    let mut shop = system(move |it| if it.withheld.is_empty() { usual } else { without }.to_owned());
    shop.inputs.parked = Some(parked());
    shop
}

#[test]
fn the_parked_work_may_be_missing_and_other_work_may_not() {
    let shop = shop("bills ref = a, b, c", "bills ref = a, c");
    shop.accepts("bills ref = a, c; queue body = b");
    shop.accepts("bills ref = a, b, c; queue body = b");
    shop.rejects("bills ref = a; queue body = b", "lacks the row `c`");
    shop.rejects("bills ref = a, b; queue body = b", "lacks the row `c`");
    shop.rejects("bills ref = a, b, b, c; queue body = b", "`b` 2 times");
}

#[test]
fn equal_rows_are_counted() {
    let shop = shop("bills cents = 5, 5, 5", "bills cents = 5, 5");
    shop.accepts("bills cents = 5, 5; queue body = b");
    shop.rejects("bills cents = 5; queue body = b", "lacks");
}

#[test]
fn a_cell_that_the_parked_work_writes_may_be_in_between() {
    let shop = shop(
        "orders !id state = b sent, c sent; stats total = 30",
        "orders !id state = b new, c sent; stats total = 20",
    );
    shop.accepts("orders !id state = b failed, c sent; stats total = 25; queue body = b");
    shop.rejects("orders !id state = b failed, c new; stats total = 20; queue body = b", "of `c` is `new`");
    shop.rejects("orders !id state = b new, c sent; stats total = 10; queue body = b", "is 10");
    shop.rejects("orders !id state = b new, c sent; stats total = 40; queue body = b", "is 40");
}

#[test]
fn a_dead_letter_of_finished_work_counts_unless_a_fault_has_lasted() {
    let mut shop = shop("bills ref = a, b", "bills ref = a");
    shop.inputs.parked = Some(Parked { is_of_outage: false, ..parked() });
    shop.accepts("bills ref = a; queue body = b");
    shop.rejects("bills ref = a, b; queue body = b", "the queue queue has the message");
}

#[test]
fn without_the_reference_the_run_is_in_doubt() {
    let mut shop = System::of(|it| it.withheld.is_empty().then(|| tables("bills ref = a, b")));
    shop.inputs.parked = Some(parked());
    assert_eq!(shop.judge("bills ref = a; queue body = b").doubt, Some(Doubt::ParkedWork));
}

#[test]
fn a_list_must_keep_the_members_of_other_work() {
    let shop = shop("carts !id items = x [a,b,c]", "carts !id items = x [a,c]");
    shop.accepts("carts !id items = x [a,c]; queue body = b");
    shop.rejects("carts !id items = x [a]; queue body = b", "is `[a]`");
    shop.rejects("carts !id items = x [a,c,c]; queue body = b", "is `[a,c,c]`");
}
