//! Serves a node's port mapper on a real port.

use std::{cell::RefCell, collections::BTreeMap, io, rc::Rc};

use ferret_rabbitmq::epmd::PortMapper;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::real::spawn;

/// Starts a port mapper and returns its port. The keys of `ports` are node names without the `@host` part.
pub async fn open(ports: BTreeMap<String, u16>) -> io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let mapper = Rc::new(RefCell::new(PortMapper::new(port, ports)));
    spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mapper = Rc::clone(&mapper);
            spawn(async move {
                // An error means that the node has disconnected and needs no reply.
                let _ = answer(&mut stream, &mapper).await;
            });
        }
    });
    Ok(port)
}

async fn answer(stream: &mut TcpStream, mapper: &RefCell<PortMapper>) -> io::Result<()> {
    let mut request = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut request).await?;
    let reply = mapper.borrow_mut().answer(&request);
    stream.write_all(&reply.bytes).await?;
    if reply.is_registration {
        stream.read_u8().await?;
    }
    Ok(())
}
