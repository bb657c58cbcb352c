use proptest::{collection::vec, prelude::*};

use super::*;
use crate::{
    format,
    platform::NodeId,
    routing::{
        ALTERNATE_EXCHANGE, AccessChange, AppliesTo, ExchangeKind, Hashing, Permission, Policy, PolicyKey, RefusalCode,
        User, Value,
    },
};

const SESSION: Session = Session { node: NodeId(1), incarnation: 1 };

fn command(first: u64, operations: Vec<MetaOperation>) -> MetaCommand {
    MetaCommand { session: SESSION, first, operations }
}

fn declare_queue(name: &str) -> MetaOperation {
    let placement = Placement { voters: vec![NodeId(1), NodeId(2), NodeId(3)], learners: vec![] };
    MetaOperation::DeclareQueue { name: name.into(), spec: QueueSpec::default(), placement }
}

fn declare_transient(name: &str, group: GroupId) -> MetaOperation {
    let spec = QueueSpec { durable: false, exclusive: true, ..QueueSpec::default() };
    MetaOperation::DeclareTransient { name: name.into(), spec, group, connection: Some(7) }
}

fn declare_exchange(name: &str, kind: ExchangeKind) -> MetaOperation {
    MetaOperation::DeclareExchange { name: name.into(), spec: ExchangeSpec::durable(kind) }
}

fn bind(exchange: &str, queue: &str, routing_key: &str) -> MetaOperation {
    MetaOperation::Bind { exchange: exchange.into(), binding: queue_binding(queue, routing_key) }
}

fn bind_exchange(exchange: &str, to: &str, routing_key: &str) -> MetaOperation {
    let binding = Binding { to: Destination::Exchange(to.into()), ..queue_binding("", routing_key) };
    MetaOperation::Bind { exchange: exchange.into(), binding }
}

/// The groups that a message without headers goes to.
fn route(state: &MetaState, exchange: &str, routing_key: &str) -> Option<Vec<GroupId>> {
    let queues = state.route(exchange, routing_key, Arguments::new)?;
    Some(queues.into_values().map(|queue| queue.group).collect())
}

#[test]
fn every_routing_key_is_matched_at_every_exchange() {
    let (state, _) = applied(vec![
        declare_queue("q"),
        bind_exchange("amq.direct", "amq.topic", "first"),
        bind("amq.topic", "q", "second"),
    ]);
    let reached = |keys: &[&str]| {
        let queues = state.route_with_keys("amq.direct", keys, Arguments::new, &mut BTreeSet::new());
        queues.expect("it is there").len()
    };
    assert_eq!((reached(&["", "first", "second"]), reached(&["first"]), reached(&["second"])), (1, 0, 0));
}

/// A state after `operations`, and their outcomes.
fn applied(operations: Vec<MetaOperation>) -> (MetaState, Vec<MetaOutcome>) {
    let mut state = MetaState::default();
    let outcomes = outcomes(state.apply(&command(1, operations)));
    (state, outcomes)
}

fn outcomes(effects: Vec<MetaEffect>) -> Vec<MetaOutcome> {
    let outcome = |effect| if let MetaEffect::Outcome { outcome, .. } = effect { Some(outcome) } else { None };
    effects.into_iter().filter_map(outcome).collect()
}

fn refused_with(outcome: &MetaOutcome) -> Option<RefusalCode> {
    if let MetaOutcome::Refused(refusal) = outcome { Some(refusal.code) } else { None }
}

#[test]
fn the_default_exchange_routes_to_the_queue_that_the_key_names() {
    let (state, outcomes) = applied(vec![declare_queue("a"), declare_queue("b")]);
    assert_eq!(outcomes[1], MetaOutcome::Queue { group: GroupId(3), created: true });
    assert_eq!(route(&state, "", "b"), Some(vec![GroupId(3)]));
    assert_eq!(route(&state, "", "c"), Some(vec![]));
}

#[test]
fn a_direct_exchange_routes_by_exact_key_and_to_each_queue_once() {
    let (mut state, _) = applied(vec![
        declare_queue("a"),
        declare_queue("b"),
        declare_exchange("x", ExchangeKind::Direct),
        bind("x", "a", "k"),
        bind("x", "b", "k"),
        bind("x", "b", "l"),
        bind("x", "b", "l"),
    ]);
    assert_eq!(route(&state, "x", "k"), Some(vec![GroupId(2), GroupId(3)]));
    assert_eq!(route(&state, "x", "l"), Some(vec![GroupId(3)]));
    assert_eq!(route(&state, "x", "m"), Some(vec![]));
    assert_eq!(route(&state, "nowhere", "k"), None);
    let unbind = MetaOperation::Unbind { exchange: "x".into(), binding: queue_binding("b", "k") };
    state.apply(&command(8, vec![unbind]));
    assert_eq!(route(&state, "x", "k"), Some(vec![GroupId(2)]));
}

#[test]
fn a_fanout_exchange_routes_to_every_bound_queue_once() {
    let (state, _) = applied(vec![
        declare_queue("a"),
        declare_queue("b"),
        bind("amq.fanout", "a", ""),
        bind("amq.fanout", "b", "x"),
        bind("amq.fanout", "b", "y"),
    ]);
    assert_eq!(route(&state, "amq.fanout", "whatever"), Some(vec![GroupId(2), GroupId(3)]));
}

#[test]
fn a_deleted_queue_loses_its_bindings_and_its_group_id_is_not_used_again() {
    let (mut state, _) = applied(vec![declare_queue("a"), bind("amq.direct", "a", "k")]);
    let delete = MetaOperation::DeleteQueue { name: "a".into(), group: GroupId(2) };
    let effects = state.apply(&command(3, vec![delete.clone()]));
    assert!(effects.contains(&MetaEffect::QueueDeleted { group: GroupId(2) }));
    let again = state.apply(&command(4, vec![declare_queue("a"), delete]));
    assert_eq!(outcomes(again), [MetaOutcome::Queue { group: GroupId(3), created: true }, MetaOutcome::Done]);
    assert_eq!(state.queue("a").map(|queue| queue.group), Some(GroupId(3)), "a delete of the old one spares the new");
    assert_eq!(route(&state, "amq.direct", "k"), Some(vec![]));
}

#[test]
fn an_auto_delete_exchange_is_deleted_with_its_last_binding() {
    let spec = ExchangeSpec { auto_delete: true, ..ExchangeSpec::durable(ExchangeKind::Direct) };
    let (mut state, _) = applied(vec![
        MetaOperation::DeclareExchange { name: "x".into(), spec },
        declare_queue("a"),
        bind("x", "a", "k"),
    ]);
    assert!(state.exchange("x").is_some());
    state.apply(&command(4, vec![MetaOperation::DeleteQueue { name: "a".into(), group: GroupId(2) }]));
    assert!(state.exchange("x").is_none());
}

#[test]
fn redeclaring_is_fine_if_equivalent_and_refused_otherwise() {
    let (_, outcomes) = applied(vec![
        declare_queue("a"),
        declare_queue("a"),
        declare_exchange("x", ExchangeKind::Direct),
        declare_exchange("x", ExchangeKind::Direct),
        declare_exchange("x", ExchangeKind::Fanout),
        declare_exchange("amq.direct", ExchangeKind::Direct),
    ]);
    assert_eq!(outcomes[1], MetaOutcome::Queue { group: GroupId(2), created: false });
    assert_eq!(outcomes[3], MetaOutcome::Done);
    let MetaOutcome::Refused(refusal) = &outcomes[4] else { panic!("{:?}", outcomes[4]) };
    assert_eq!(
        refusal.to_string(),
        "PRECONDITION_FAILED - inequivalent arg 'type' for exchange 'x' in vhost '/': received 'fanout' but current \
         is 'direct'"
    );
    assert_eq!(outcomes[5], MetaOutcome::Done);
}

#[test]
fn missing_and_reserved_names_get_the_right_reply_codes() {
    let (_, outcomes) = applied(vec![
        bind("nowhere", "a", "k"),
        bind("amq.direct", "a", "k"),
        bind("", "a", "k"),
        declare_exchange("amq.mine", ExchangeKind::Direct),
        MetaOperation::DeleteExchange { name: "amq.direct".into(), if_unused: false },
        MetaOperation::DeleteExchange { name: "nowhere".into(), if_unused: false },
        declare_queue("a"),
        bind("amq.direct", "a", "k"),
        declare_exchange("x", ExchangeKind::Direct),
        bind("x", "a", "k"),
        MetaOperation::DeleteExchange { name: "x".into(), if_unused: true },
    ]);
    let codes: Vec<_> = outcomes.iter().map(refused_with).collect();
    let not_found = Some(RefusalCode::NotFound);
    let access = Some(RefusalCode::AccessRefused);
    let precondition = Some(RefusalCode::PreconditionFailed);
    assert_eq!(
        codes,
        [not_found, not_found, access, access, access, None, None, None, None, None, precondition],
        "{outcomes:?}"
    );
}

#[test]
fn a_snapshot_restores_the_same_state() {
    let (state, _) = applied(vec![declare_queue("a"), bind("amq.direct", "a", "k")]);
    let restored = MetaState::restore(&state.snapshot()).expect("own snapshot");
    assert_eq!(restored.snapshot(), state.snapshot());
    assert_eq!(restored.state_hash(), state.state_hash());
    assert!(MetaState::restore(&[0xff; 3]).is_err());
}

#[test]
fn a_new_incarnation_supersedes_the_old_session() {
    let (mut state, _) = applied(vec![MetaOperation::Start, declare_queue("a")]);
    let restarted = Session { incarnation: 2, ..SESSION };
    state.apply(&MetaCommand { session: restarted, first: 1, operations: vec![MetaOperation::Start] });
    let hash = state.state_hash();
    assert!(state.apply(&command(3, vec![declare_queue("b")])).is_empty());
    assert_eq!(state.state_hash(), hash);
    assert_eq!((state.last_applied(SESSION), state.last_applied(restarted)), (0, 1));
}

fn set_policy(name: &str, pattern: &str, definition: &[(&str, Value)]) -> MetaOperation {
    let definition = definition.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
    let policy = Policy { pattern: pattern.into(), applies_to: AppliesTo::All, priority: 0, definition };
    MetaOperation::SetPolicy { key: policy_key(name), policy: Some(policy) }
}

fn policy_key(name: &str) -> PolicyKey {
    PolicyKey { operator: false, vhost: ROOT.into(), name: name.into() }
}

#[test]
fn initial_policy_arguments_survive_a_snapshot() {
    let ttl = |number| [("message-ttl", Value::Integer(number))];
    let (mut state, _) = applied(vec![
        set_policy("short", "^a", &ttl(5)),
        declare_queue("a"),
        declare_queue("b"),
        set_policy("short", "", &ttl(9)),
    ]);
    let restored = MetaState::restore(&state.snapshot()).expect("its own snapshot");
    for state in [&state, &restored] {
        let first = |name| state.first_spec(state.queue(name).expect("it is there")).arguments;
        assert_eq!((first("a").get("x-message-ttl"), first("b").len()), (Some(&Value::Integer(5)), 0));
        assert_eq!(
            state.policies().meant_for(ROOT, "b", &Arguments::new()).get("x-message-ttl"),
            Some(&Value::Integer(9))
        );
    }
    assert_eq!(restored.state_hash(), state.state_hash());
    let hash = state.state_hash();
    state.apply(&command(5, vec![MetaOperation::SetPolicy { key: policy_key("short"), policy: None }]));
    assert_ne!(state.state_hash(), hash);
    assert_eq!(state.policies().meant_for(ROOT, "b", &Arguments::new()).len(), 0);
}

/// Nodes of different versions apply the same log but have different validation rules, so only the proposer may
/// validate a policy.
#[test]
fn a_committed_policy_is_applied_without_validation() {
    let beyond = [("message-ttl", Value::Integer(i64::from(u32::MAX) + 1))];
    let (state, outcomes) = applied(vec![set_policy("long", "", &beyond)]);
    assert_eq!(outcomes, [MetaOutcome::Done]);
    assert_eq!(state.policies().meant_for(ROOT, "q", &Arguments::new()).get("x-message-ttl"), Some(&beyond[0].1));
}

#[test]
fn newer_policy_keys_raise_the_level_and_format() {
    for (name, level, format) in
        [("max-length", 0, format::USERS_AND_POLICIES), ("max-priority", 5, format::WIDER_POLICIES)]
    {
        let definition = Arguments::from([(name.to_owned(), Value::Integer(3))]);
        let policy = Some(Policy { pattern: String::new(), applies_to: AppliesTo::All, priority: 0, definition });
        let key = PolicyKey { operator: false, vhost: ROOT.into(), name: "all".into() };
        let operation = MetaOperation::SetPolicy { key, policy };
        assert_eq!(operation.level(), level);
        let snapshot = applied(vec![operation]).0.snapshot();
        let restored = MetaState::restore(&snapshot).expect("its own snapshot");
        assert_eq!((restored.level(), format::version(&snapshot).0), (level, format));
    }
}

#[test]
fn a_default_queue_type_needs_a_level_survives_a_snapshot_and_is_deleted_with_its_vhost() {
    let add = MetaOperation::AddVhost { name: "shop".into() };
    let set = MetaOperation::SetDefaultQueueType { vhost: "shop".into(), kind: QueueType::Quorum };
    assert_eq!(set.level(), 6);
    let (state, _) = applied(vec![add.clone(), set.clone()]);
    let restored = MetaState::restore(&state.snapshot()).expect("its own snapshot");
    assert_eq!((restored.default_queue_type("shop"), restored.level()), (QueueType::Quorum, 6));
    assert_eq!(restored.state_hash(), state.state_hash());
    let remove = MetaOperation::RemoveVhost { name: "shop".into() };
    let (state, _) = applied(vec![add.clone(), set.clone(), remove, set, add]);
    assert_eq!((state.default_queue_type("shop"), state.level()), (QueueType::Classic, 0));
}

#[test]
fn argon2_users_raise_the_level_and_format() {
    let user = |hashing| {
        let user = Some(User { hashing, ..User::default() });
        MetaOperation::Access(AccessChange::User { name: "ann".into(), user })
    };
    for (hashing, level, format) in
        [(Hashing::Sha256, 0, format::USERS_AND_POLICIES), (Hashing::Argon2, 1, format::ARGON2)]
    {
        assert_eq!(user(hashing).level(), level);
        let (state, _) = applied(vec![user(hashing)]);
        assert_eq!((state.level(), format::version(&state.snapshot()).0), (level, format));
        assert_eq!(MetaState::restore(&state.snapshot()).expect("its own snapshot").state_hash(), state.state_hash());
    }
}

#[test]
fn a_policy_sets_the_alternate_of_new_and_existing_exchanges() {
    let alternate = |name| [(ALTERNATE_EXCHANGE, Value::text(name))];
    let (mut state, _) = applied(vec![
        declare_queue("a"),
        declare_exchange("x", ExchangeKind::Direct),
        declare_exchange("rest", ExchangeKind::Fanout),
        bind("rest", "a", ""),
    ]);
    assert_eq!(route(&state, "x", "k"), Some(vec![]));
    state.apply(&command(
        5,
        vec![set_policy("rest", "^[xy]$", &alternate("rest")), declare_exchange("y", ExchangeKind::Direct)],
    ));
    let restored = MetaState::restore(&state.snapshot()).expect("its own snapshot");
    for state in [&state, &restored] {
        assert_eq!([route(state, "x", "k"), route(state, "y", "k")], [(); 2].map(|()| Some(vec![GroupId(2)])));
    }
    state.apply(&command(7, vec![MetaOperation::SetPolicy { key: policy_key("rest"), policy: None }]));
    assert_eq!(route(&state, "x", "k"), Some(vec![]));
}

#[test]
fn deleting_a_vhost_removes_exactly_its_contents() {
    let permission = |vhost: &str| {
        let all = ".*".to_owned();
        let permission = Some(Permission { configure: all.clone(), write: all.clone(), read: all });
        MetaOperation::Access(AccessChange::Permission { user: "ann".into(), vhost: vhost.into(), permission })
    };
    let user = AccessChange::User { name: "ann".into(), user: Some(User::default()) };
    let (mut state, _) = applied(vec![
        MetaOperation::AddVhost { name: "shop".into() },
        MetaOperation::Access(user),
        permission("shop"),
        permission(ROOT),
        declare_queue("a"),
        declare_queue(&full_name("shop", "a")),
        declare_exchange(&full_name("shop", "x"), ExchangeKind::Direct),
    ]);
    let group = state.queue(&full_name("shop", "a")).expect("it is there").group;
    let remove = |name: &str| MetaOperation::RemoveVhost { name: name.into() };
    let effects = state.apply(&command(8, vec![remove("shop"), remove(ROOT)]));
    assert!(effects.contains(&MetaEffect::QueueDeleted { group }));
    let refused: Vec<_> = outcomes(effects).iter().map(|outcome| refused_with(outcome).is_some()).collect();
    assert_eq!(refused, [false, true], "the default vhost cannot be deleted");
    assert!(!state.has_vhost("shop") && state.queue("a").is_some() && state.queues().count() == 1);
    assert!(state.access().may_enter("ann", ROOT) && !state.access().may_enter("ann", "shop"));
    state.apply(&command(10, vec![MetaOperation::AddVhost { name: "shop".into() }]));
    assert!(state.has_vhost("shop") && state.exchange(&full_name("shop", "x")).is_none());
}

fn operation() -> impl Strategy<Value = MetaOperation> {
    let name = prop_oneof![Just("a"), Just("b"), Just("amq.direct"), Just("x")];
    (0..13u8, name.clone(), name).prop_map(|(kind, one, other)| match kind {
        8 => set_policy(one, other, &[("expires", Value::Integer(7)), (ALTERNATE_EXCHANGE, Value::text("x"))]),
        9 => MetaOperation::SetPolicy { key: policy_key(one), policy: None },
        10 => MetaOperation::Access(AccessChange::User { name: one.into(), user: Some(User::default()) }),
        11 => MetaOperation::AddVhost { name: one.into() },
        12 => MetaOperation::RemoveVhost { name: one.into() },
        5 => bind_exchange(one, other, "k"),
        6 => declare_transient(one, GroupId(1 << 63)),
        7 => MetaOperation::Unbind { exchange: one.into(), binding: queue_binding(other, "k") },
        0 => declare_queue(one),
        1 => declare_exchange(one, ExchangeKind::Direct),
        2 => bind(one, other, "k"),
        3 => MetaOperation::DeleteQueue { name: one.into(), group: GroupId(2) },
        _ => MetaOperation::DeleteExchange { name: one.into(), if_unused: true },
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn resends_in_any_number_change_nothing(
        operations in vec(operation(), 1..20),
        resends in vec((0usize..20, 1usize..20), 0..40),
    ) {
        let mut once = MetaState::default();
        let expected: Vec<_> = (1u64..).zip(&operations)
            .flat_map(|(sequence, operation)| once.apply(&command(sequence, vec![operation.clone()])))
            .collect();
        let mut state = MetaState::default();
        let mut effects = Vec::new();
        let whole = (0, operations.len());
        for (start, len) in resends.into_iter().chain([whole]) {
            let start = start.min(operations.len());
            let end = (start + len).min(operations.len());
            effects.extend(state.apply(&command(start as u64 + 1, operations[start..end].to_vec())));
        }
        prop_assert_eq!(effects, expected);
        prop_assert_eq!(state.state_hash(), once.state_hash());
        let restored = MetaState::restore(&state.snapshot()).expect("its own snapshot");
        prop_assert_eq!(restored.state_hash(), once.state_hash());
    }
}

#[test]
fn joining_is_idempotent_and_removal_is_permanent() {
    let add = |node| MetaOperation::AddMember { node: NodeId(node), address: "there:1".into() };
    let remove = |node| MetaOperation::RemoveMember { node: NodeId(node) };
    let mut state = MetaState::founded_by([1, 2, 3].map(NodeId));
    let effects =
        state.apply(&command(1, vec![add(4), add(4), remove(2), remove(2), add(2), remove(9), declare_queue("q")]));
    let added = effects.iter().filter(|effect| matches!(effect, MetaEffect::MemberAdded { node: NodeId(4), .. }));
    assert_eq!(added.count(), 1);
    let placed = effects.iter().find_map(|effect| match effect {
        MetaEffect::QueueCreated { placement, .. } => Some(placement.voters.clone()),
        _ => None,
    });
    assert_eq!(placed, Some(vec![NodeId(1), NodeId(3)]), "a removed node gets no replica");
    let refused: Vec<_> = outcomes(effects).iter().map(|outcome| refused_with(outcome).is_some()).collect();
    assert_eq!(refused, [false, false, false, false, true, true, false]);
    assert_eq!(state.members().collect::<Vec<_>>(), [1, 3, 4].map(NodeId));
    assert_eq!(state.joined().collect::<Vec<_>>(), [(NodeId(4), "there:1")]);
    assert_eq!(MetaState::restore(&state.snapshot()).expect("its own snapshot").snapshot(), state.snapshot());
    let effects = state.apply(&command(8, vec![remove(1), remove(3), remove(4)]));
    let refused: Vec<_> = outcomes(effects).iter().map(|outcome| refused_with(outcome).is_some()).collect();
    assert_eq!(refused, [false, false, true], "the last member cannot be removed");
}

#[test]
fn exchange_to_exchange_routing_reaches_each_queue_once() {
    let with_alternate = |name: &str, other: &str| {
        let arguments = [(ALTERNATE_EXCHANGE.to_owned(), Value::text(other))].into();
        let spec = ExchangeSpec { arguments, ..ExchangeSpec::durable(ExchangeKind::Topic) };
        MetaOperation::DeclareExchange { name: name.into(), spec }
    };
    let (mut state, outcomes) = applied(vec![
        declare_queue("a"),
        declare_queue("b"),
        with_alternate("x", "rest"),
        declare_exchange("y", ExchangeKind::Fanout),
        declare_exchange("rest", ExchangeKind::Fanout),
        bind_exchange("x", "y", "one.#"),
        bind_exchange("y", "x", ""),
        bind("x", "a", "one.*"),
        bind("y", "a", ""),
        bind("rest", "b", ""),
    ]);
    assert!(outcomes.iter().all(|outcome| refused_with(outcome).is_none()), "{outcomes:?}");
    let a = GroupId(2);
    let b = GroupId(3);
    assert_eq!(route(&state, "x", "one.two"), Some(vec![a]), "cycles terminate and queues are deduplicated");
    assert_eq!(route(&state, "x", "two"), Some(vec![b]), "the alternate exchange receives unroutable messages");
    assert_eq!(route(&state, "y", "two"), Some(vec![a, b]));
    state.apply(&command(11, vec![MetaOperation::DeleteExchange { name: "y".into(), if_unused: false }]));
    assert_eq!(route(&state, "x", "one"), Some(vec![b]), "a deleted exchange is bound to nothing");
}

#[test]
fn headers_are_decoded_only_when_routing_needs_them() {
    let mut by_header = queue_binding("a", "");
    by_header.arguments = [("kind".to_owned(), Value::Integer(4))].into();
    let (state, _) = applied(vec![
        declare_queue("a"),
        MetaOperation::Bind { exchange: "amq.headers".into(), binding: by_header },
        bind("amq.fanout", "a", ""),
    ]);
    let headers = |kind| move || [("kind".to_owned(), Value::Integer(kind))].into();
    assert_eq!(state.route("amq.headers", "", headers(4)).map(|queues| queues.len()), Some(1));
    assert_eq!(state.route("amq.headers", "", headers(5)).map(|queues| queues.len()), Some(0));
    assert_eq!(
        state.route("amq.fanout", "", || panic!("a fanout exchange must not read headers")).map(|queues| queues.len()),
        Some(1)
    );
}

#[test]
fn transient_queues_are_deleted_with_their_session() {
    let one = GroupId(1 << 63);
    let other = GroupId(1 << 63 | 1);
    let (mut state, outcomes) =
        applied(vec![declare_transient("t", one), declare_transient("t", other), bind("amq.direct", "t", "k")]);
    assert_eq!(outcomes[1], MetaOutcome::Queue { group: one, created: false });
    assert_eq!(state.sessions_with_queues().collect::<Vec<_>>(), [SESSION]);
    let record = state.queue("t").expect("it is there");
    assert!(record.check_access("t", SESSION, 7).is_ok());
    assert_eq!(record.check_access("t", SESSION, 8).map_err(|refusal| refusal.code), Err(RefusalCode::ResourceLocked));
    let mut given_up = state.clone();
    let restarted = Session { incarnation: 2, ..SESSION };
    let effects = state.apply(&MetaCommand { session: restarted, first: 1, operations: vec![MetaOperation::Start] });
    assert!(state.is_over(SESSION));
    assert!(effects.contains(&MetaEffect::QueueLost { group: one }));
    let other = Session { node: NodeId(2), incarnation: 1 };
    let give_up = MetaOperation::GiveUp { lost: SESSION };
    given_up.apply(&MetaCommand { session: other, first: 1, operations: vec![give_up] });
    for state in [state, given_up] {
        assert!(state.queue("t").is_none() && state.sessions_with_queues().next().is_none());
        assert_eq!(route(&state, "amq.direct", "k"), Some(vec![]));
    }
}

#[test]
fn a_redeclared_queue_must_be_the_same_but_may_name_another_type() {
    let spec = |name: &str, value| QueueSpec { arguments: [(name.to_owned(), value)].into(), ..QueueSpec::default() };
    let plain = QueueSpec::default();
    assert!(spec("x-queue-type", Value::text("classic")).equivalent("q", &plain).is_ok());
    assert!(spec("owner", Value::text("billing")).equivalent("q", &plain).is_ok());
    assert!(QueueSpec { durable: false, ..plain.clone() }.equivalent("q", &plain).is_err());
    let refusal = spec("x-max-length", Value::Integer(5)).equivalent("q", &plain).expect_err("another queue");
    assert_eq!(
        refusal.text,
        "inequivalent arg 'x-max-length' for queue 'q' in vhost '/': received the value '5' of type 'long' but current is none"
    );
}

#[test]
fn a_delay_queue_stores_delayed_messages_and_is_deleted_with_its_exchange() {
    let arguments: Arguments = [("x-delayed-type".to_owned(), Value::text("direct"))].into_iter().collect();
    let spec = ExchangeSpec { arguments, ..ExchangeSpec::durable(ExchangeKind::Fanout) };
    let spec = spec.declared("later", "x-delayed-message").expect("the type has that argument");
    let declare = MetaOperation::DeclareExchange { name: "later".into(), spec };
    let (name, spec) = delay_queue("later");
    let placement = Placement { voters: vec![NodeId(1)], learners: vec![] };
    let waiting = MetaOperation::DeclareQueue { name, spec, placement };
    let (mut state, outcomes) = applied(vec![waiting.clone(), declare, declare_queue("q"), bind("later", "q", "k")]);
    assert_eq!(refused_with(&outcomes[0]), Some(RefusalCode::NotFound), "there is no such exchange yet");

    let headers = |delay| move || [("x-delay".to_owned(), Value::Integer(delay))].into_iter().collect();
    let mut missing_delay_queues = BTreeSet::new();
    let found = state.route_with_keys("later", &["k"], headers(500), &mut missing_delay_queues).expect("it is there");
    assert!(
        found.is_empty() && missing_delay_queues.contains("later"),
        "it has to be kept, and there is no queue for it yet"
    );
    state.apply(&command(5, vec![waiting]));
    let names = |state: &MetaState, delay| {
        let found = state.route("later", "k", headers(delay)).expect("it is there");
        found.into_keys().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(names(&state, 500), ["amq.delayed.later"]);
    assert_eq!((names(&state, -500), names(&state, 0)), (vec!["q".to_owned()], vec!["q".to_owned()]));

    let group = state.queue("amq.delayed.later").expect("it was declared").group;
    let delete = MetaOperation::DeleteExchange { name: "later".into(), if_unused: false };
    let effects = state.apply(&command(6, vec![delete]));
    assert!(effects.contains(&MetaEffect::QueueDeleted { group }) && state.queue("amq.delayed.later").is_none());
}
