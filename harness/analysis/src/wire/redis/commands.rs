//! The kind, name and shape of each Redis command.

use crate::wire::{
    Request,
    RequestKind::{self, Accumulate, Begin, Commit, Health, Read, Rollback, Session, Unknown, Write},
    names::key_pattern,
};

/// The commands of each kind whose first argument is a key or a channel.
const WITH_KEY: [(RequestKind, &str); 4] = [
    (Session, "WATCH"),
    (
        Read,
        "GET MGET GETRANGE GETBIT BITCOUNT BITPOS STRLEN EXISTS TYPE TTL PTTL EXPIRETIME DUMP KEYS HGET HMGET HGETALL \
         HKEYS HVALS HLEN HEXISTS HSTRLEN HSCAN HRANDFIELD LRANGE LLEN LINDEX LPOS SMEMBERS SISMEMBER SMISMEMBER SCARD \
         SRANDMEMBER SSCAN SINTER SUNION SDIFF ZRANGE ZRANGEBYSCORE ZRANGEBYLEX ZREVRANGE ZREVRANGEBYSCORE ZSCORE \
         ZMSCORE ZRANK ZREVRANK ZCARD ZCOUNT ZSCAN XRANGE XREVRANGE XLEN XPENDING PFCOUNT GEOPOS GEODIST GEOSEARCH",
    ),
    (
        Write,
        "SET SETEX PSETEX SETNX MSET MSETNX GETSET GETDEL GETEX SETRANGE SETBIT DEL UNLINK EXPIRE PEXPIRE EXPIREAT \
         PEXPIREAT PERSIST RENAME RENAMENX COPY RESTORE HSET HSETNX HMSET HDEL LSET LREM LTRIM SADD SREM SMOVE \
         SINTERSTORE SUNIONSTORE SDIFFSTORE ZADD ZREM ZREMRANGEBYSCORE ZREMRANGEBYRANK ZUNIONSTORE ZINTERSTORE XACK XDEL \
         XTRIM XCLAIM XAUTOCLAIM PFADD PFMERGE GEOADD PUBLISH SPUBLISH",
    ),
    (
        Accumulate,
        "INCR INCRBY INCRBYFLOAT DECR DECRBY APPEND HINCRBY HINCRBYFLOAT ZINCRBY LPUSH RPUSH LPUSHX RPUSHX LINSERT LPOP \
         RPOP BLPOP BRPOP RPOPLPUSH BRPOPLPUSH LMOVE BLMOVE SPOP ZPOPMIN ZPOPMAX BZPOPMIN BZPOPMAX XADD",
    ),
];

const WITHOUT_KEY: [(RequestKind, &str); 8] = [
    (
        Session,
        "AUTH HELLO CLIENT SELECT INFO COMMAND CONFIG ACL CLUSTER SENTINEL ROLE READONLY READWRITE SCRIPT FUNCTION TIME \
         UNWATCH RESET QUIT PUBSUB SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE",
    ),
    (Health, "PING ECHO"),
    (Begin, "MULTI"),
    (Commit, "EXEC"),
    (Rollback, "DISCARD"),
    (Read, "SCAN DBSIZE RANDOMKEY XREAD XINFO EVAL_RO EVALSHA_RO FCALL_RO"),
    (Write, "EVAL EVALSHA FCALL FLUSHDB FLUSHALL XGROUP MIGRATE"),
    (Accumulate, "XREADGROUP LMPOP BLMPOP ZMPOP BZMPOP"),
];

pub(crate) fn command_names() -> impl Iterator<Item = &'static str> {
    WITH_KEY.iter().chain(&WITHOUT_KEY).flat_map(|(_, names)| names.split(' '))
}

/// Whether the arguments may include a password.
pub(super) fn has_secrets(name: &str) -> bool {
    matches!(name, "AUTH" | "HELLO" | "ACL" | "CONFIG" | "MIGRATE" | "SENTINEL")
}

/// Whether an integer reply is the number of keys or members that the command changed.
pub(super) fn counts_changes(name: &str) -> bool {
    matches!(
        name,
        "SETNX" | "MSETNX" | "HSETNX" | "DEL" | "UNLINK" | "HDEL" | "SADD" | "SREM" | "ZREM" | "LREM" | "XACK"
    )
}

pub(super) fn is_refused_while_loading(name: &str, kind: RequestKind) -> bool {
    let uses_data = matches!(kind, Read | Write | Accumulate) && !matches!(name, "PUBLISH" | "SPUBLISH");
    uses_data || name == "PING"
}

/// Describes a command from its name in upper case and its first arguments.
pub(super) fn describe(command: &str, arguments: &[String]) -> Request {
    let find = |table: &[(RequestKind, &str)]| {
        table.iter().find(|(_, names)| names.split(' ').any(|name| name == command)).map(|(kind, _)| *kind)
    };
    if let (Some(kind), [key, rest @ ..]) = (find(&WITH_KEY), arguments) {
        let name = format!("{command} {}", key_pattern(key));
        let mut shape = name.clone();
        // The number of keys or members may vary, so one `?` stands for all of them.
        if !rest.is_empty() && !matches!(command, "DEL" | "UNLINK" | "MGET" | "EXISTS" | "WATCH") {
            shape.push_str(" ?");
        }
        let has_option = |option: &str| rest.iter().skip(1).any(|argument| argument.eq_ignore_ascii_case(option));
        for option in [" NX", " XX", " GET"].into_iter().filter(|option| command == "SET" && has_option(&option[1..])) {
            shape.push_str(option);
        }
        return Request::new(&name, &shape, kind);
    }
    let kind = find(&WITHOUT_KEY).unwrap_or(Unknown);
    match arguments {
        [_, key_count, key, ..]
            if (command.starts_with("EVAL") || command.starts_with("FCALL")) && key_count != "0" =>
        {
            Request::new(command, &format!("{command} ? {}", key_pattern(key)), kind)
        }
        _ if command.bytes().all(|byte| byte.is_ascii_uppercase() || b"._".contains(&byte)) => {
            Request::named(command, kind)
        }
        _ => Request::named("command", kind),
    }
}
