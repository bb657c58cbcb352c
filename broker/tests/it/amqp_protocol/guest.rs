//! Tests of the user `guest`, whose password everybody knows.

use warren::node::Definitions;

use super::*;

#[test]
fn an_imported_guest_logs_in_only_from_the_machine_of_the_node() {
    let export = r#"{
        "users": [{"name": "guest", "password": "guest", "tags": ["administrator"]}],
        "permissions": [{"user": "guest", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}]
    }"#;
    let set = |config: &mut Config| {
        config.clients.users.clear();
        config.clients.guest_is_local = true;
        config.definitions = Some(Definitions::parse(export.as_bytes()).expect("a valid export"));
    };
    with_disk(MemoryDisk::default(), set, |broker| async move {
        broker.platform.set_peer_address("127.0.0.1:50000");
        broker.client().await;

        broker.platform.set_peer_address("192.0.2.1:50000");
        let mut remote =
            RawClient::send_login(broker.platform.connect_when_bound(CLIENTS).await, &[], ["guest"; 2]).await;
        assert!(remote.frame().await.is_none());
    });
}
