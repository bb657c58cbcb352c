//! The access rules for all HTTP routes. A route that is not listed here is refused.
//!
//! The rules are those of RabbitMQ 4, whose recorded responses are in `tests/data/http-rights/rabbitmq.txt`.

use hyper::Method;

use self::Role::{Administrator, Anyone, Login, Management, Monitoring, Policymaker};
use super::{principal::Principal, response::ApiResponse};
use crate::routing::Access;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// No login is needed.
    Anyone,
    /// Any user, with or without tags.
    Login,
    Management,
    Policymaker,
    Monitoring,
    Administrator,
}

/// Each row has HTTP methods, the required role and path patterns. The first match applies.
///
/// In a path, `*` is any segment and `..` any remainder. `<visible>` is a virtual host in which the user has
/// permissions, or any for an administrator. `<permitted>` requires permissions even for an administrator.
///
/// Handlers also apply the user's configure, write and read permissions, and filter lists by [`Principal::can_see`].
const ROUTES: &[(&str, Role, &str)] = &[
    ("GET", Anyone, "metrics metrics/per-object health/live health/ready"),
    ("GET", Anyone, "api/health/checks/is-in-service api/health/checks/ready-to-serve-clients"),
    ("GET", Anyone, "api/health/checks/below-node-connection-limit api/health/checks/reached-target-cluster-size"),
    ("GET", Anyone, "signed-out console.css"),
    ("GET", Login, "/ console.js api.js chart.js diagnostics.js dialog.js elements.js patch.js"),
    ("GET", Management, "api/overview api/whoami api/cluster-name api/extensions api/feature-flags api/vhosts"),
    ("GET", Management, "api/health/checks/.. api/healthchecks/node api/aliveness-test/<permitted>"),
    ("GET", Management, "api/queues/detailed api/vhosts/<visible>/channels"),
    ("GET", Management, "api/deprecated-features api/deprecated-features/used"),
    ("GET DELETE", Management, "api/connections/username/*"),
    ("GET", Management, "api/queues api/queues/<visible> api/queues/<visible>/* api/queues/<visible>/*/bindings"),
    ("GET", Management, "api/exchanges api/exchanges/<visible> api/exchanges/<visible>/*"),
    ("GET", Management, "api/exchanges/<visible>/*/bindings/*"),
    ("GET", Management, "api/bindings api/bindings/<visible> api/bindings/<visible>/e/.."),
    ("GET", Management, "api/connections api/connections/* api/connections/*/channels api/channels api/channels/*"),
    ("GET", Management, "api/vhosts/<visible>/connections api/consumers api/consumers/*"),
    ("GET", Management, "api/policies api/policies/<visible> api/operator-policies api/operator-policies/<visible>"),
    ("GET", Management, "api/vhost-limits api/vhost-limits/<visible> api/user-limits api/user-limits/*"),
    ("PUT DELETE", Management, "api/queues/<permitted>/* api/exchanges/<permitted>/*"),
    ("POST", Management, "api/queues/<permitted>/*/get api/exchanges/<permitted>/*/publish"),
    ("GET", Management, "api/queues/<permitted>/*/messages"),
    ("POST DELETE", Management, "api/bindings/<permitted>/e/.."),
    ("DELETE", Management, "api/queues/<permitted>/*/contents api/connections/*"),
    ("GET PUT DELETE", Policymaker, "api/policies/<visible>/* api/parameters/*/<visible>/* api/global-parameters/*"),
    ("GET", Policymaker, "api/parameters api/parameters/* api/parameters/*/<visible> api/global-parameters"),
    // Administrators only, because the response names queues of every virtual host.
    ("GET", Administrator, "api/nodes/here api/nodes/here/activity"),
    ("GET", Monitoring, "api/nodes api/nodes/*"),
    ("GET POST", Administrator, "api/definitions api/definitions/*"),
    ("GET PUT DELETE", Administrator, "api/vhosts/* api/users/* api/operator-policies/*/*"),
    ("GET PUT DELETE", Administrator, "api/permissions/*/* api/topic-permissions/*/*"),
    ("GET", Administrator, "api/users api/permissions api/users/*/permissions api/vhosts/*/permissions"),
    ("GET", Administrator, "api/topic-permissions api/users/*/topic-permissions api/vhosts/*/topic-permissions"),
    ("DELETE", Administrator, "api/topic-permissions/*/*/*"),
    ("PUT DELETE", Administrator, "api/vhost-limits/*/* api/user-limits/*/*"),
    ("PUT", Administrator, "api/cluster-name"),
    ("POST", Administrator, "api/users api/users/bulk-delete api/users/*/authenticate api/rebalance/queues"),
    ("POST", Administrator, "api/nodes/*/drain api/nodes/*/revive api/queues/*/*/leader"),
];

/// Checks that the user may call a route.
///
/// # Errors
/// 404 if the route is not in `ROUTES`; 401 if the user may not call it.
pub(super) fn check(
    principal: &Principal,
    method: &Method,
    path: &[String],
    access: &Access,
) -> Result<(), ApiResponse> {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    let rows = ROUTES.iter().filter(|(methods, ..)| methods.split(' ').any(|listed| listed == method));
    let mut routes = rows.flat_map(|(_, role, patterns)| patterns.split(' ').map(move |pattern| (*role, pattern)));
    let (role, pattern) = routes.find(|(_, pattern)| matches(pattern, path)).ok_or_else(ApiResponse::not_found)?;
    let (allowed, reason) = match role {
        Anyone | Login => (true, ""),
        _ if !principal.has_any_tag(&["management", "monitoring", "policymaker"]) => (false, "Not management user"),
        Management => (true, ""),
        Policymaker => (principal.has_any_tag(&["policymaker"]), "Not policymaker user"),
        Monitoring => (principal.can_monitor(), "Not monitor user"),
        Administrator => (principal.is_administrator(), "Not administrator user"),
    };
    if !allowed {
        return Err(ApiResponse::not_authorised(reason));
    }
    for (expected, vhost) in segments(pattern).zip(path) {
        let needs_permission = expected == "<permitted>" || expected == "<visible>" && !principal.is_administrator();
        if needs_permission && !access.may_enter(&principal.user, vhost) {
            return Err(ApiResponse::not_authorised("User not authorised to access virtual host"));
        }
    }
    Ok(())
}

/// Whether the path is served without a login.
pub(super) fn is_public(path: &[String]) -> bool {
    let public = ROUTES.iter().filter(|(_, role, _)| *role == Anyone);
    public.flat_map(|(.., patterns)| patterns.split(' ')).any(|pattern| matches(pattern, path))
}

fn segments(pattern: &str) -> impl Iterator<Item = &str> {
    pattern.split('/').filter(|segment| !segment.is_empty())
}

fn matches(pattern: &str, path: &[String]) -> bool {
    let mut given = path.iter();
    for expected in segments(pattern) {
        if expected == ".." {
            return true;
        }
        if !given.next().is_some_and(|segment| expected.starts_with(['*', '<']) || segment == expected) {
            return false;
        }
    }
    given.next().is_none()
}
