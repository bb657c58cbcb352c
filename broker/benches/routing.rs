//! Measures the time to route one message, by exchange type and number of bindings: `cargo bench -p warren`.

use divan::{Bencher, black_box};
use warren::{
    platform::NodeId,
    routing::{Arguments, Binding, Destination, MetaCommand, MetaOperation, MetaState, QueueSpec, Value, place},
    session::Session,
};

fn main() {
    divan::main();
}

#[divan::bench(args = ["amq.direct", "amq.fanout", "amq.topic", "amq.headers"], consts = [10, 100_000])]
fn route<const BINDINGS: i64>(bencher: Bencher<'_, '_>, exchange: &str) {
    let name = "q".to_owned();
    let spec = QueueSpec::default();
    let placement = place(&[NodeId(1)], NodeId(1), 1);
    let mut operations = vec![MetaOperation::DeclareQueue { name, spec, placement }];
    operations.extend((0..BINDINGS).map(|tenant| {
        let binding =
            Binding { to: Destination::Queue("q".into()), routing_key: key(tenant), arguments: headers(tenant) };
        MetaOperation::Bind { exchange: exchange.to_owned(), binding }
    }));
    let mut state = MetaState::default();
    state.apply(&MetaCommand { session: Session { node: NodeId(1), incarnation: 1 }, first: 1, operations });
    let key = key(BINDINGS / 2);
    bencher.bench_local(|| {
        let queues = state.route(exchange, black_box(&key), || headers(BINDINGS / 2));
        assert_eq!(queues.map(|queues| queues.len()), Some(1));
    });
}

fn key(tenant: i64) -> String {
    format!("order.{tenant}.new")
}

fn headers(tenant: i64) -> Arguments {
    Arguments::from([("kind".to_owned(), Value::text("order")), ("tenant".to_owned(), Value::Integer(tenant))])
}
