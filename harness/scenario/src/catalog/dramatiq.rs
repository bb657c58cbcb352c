//! Dramatiq.

/// Returns the actor of a message. The body may be cut off, so it is not parsed as JSON.
pub fn actor(body: &[u8]) -> Option<&str> {
    let text = body.utf8_chunks().next()?.valid();
    let (_, rest) = text.split_once("\"actor_name\":")?;
    Some(rest.trim_start().strip_prefix('"')?.split_once('"')?.0)
}
