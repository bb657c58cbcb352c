//! A lapin client that retries each order until it is confirmed, and exits when it has consumed all of them.

use std::{collections::HashSet, env, error::Error, time::Duration};

use futures_lite::StreamExt;
use lapin::{BasicProperties, Channel, Connection, options::QueueDeclareOptions};
use tokio::time::{sleep, timeout};

const ORDERS: usize = 100;

type Outcome = Result<(), Box<dyn Error>>;

#[tokio::main(worker_threads = 2)]
async fn main() {
    let mut confirmed = 0;
    let mut consumed = HashSet::new();
    tokio::join!(
        with_retries(async |channel| publish(channel, &mut confirmed).await),
        with_retries(async |channel| consume(channel, &mut consumed).await),
    );
}

async fn publish(channel: &Channel, confirmed: &mut usize) -> Outcome {
    channel.confirm_select(Default::default()).await?;
    while *confirmed < ORDERS {
        let body = confirmed.to_string();
        let persistent = BasicProperties::default().with_delivery_mode(2);
        let sent = channel.basic_publish("".into(), "shop".into(), Default::default(), body.as_bytes(), persistent);
        if timeout(Duration::from_secs(10), sent.await?).await??.is_ack() {
            *confirmed += 1;
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

async fn consume(channel: &Channel, consumed: &mut HashSet<Vec<u8>>) -> Outcome {
    channel.basic_qos(10, Default::default()).await?;
    let mut orders = channel.basic_consume("shop".into(), "".into(), Default::default(), Default::default()).await?;
    while consumed.len() < ORDERS {
        let order = orders.next().await.ok_or("the consumer was cancelled")??;
        consumed.insert(order.data.clone());
        order.ack(Default::default()).await?;
    }
    Ok(())
}

/// Runs `work` on each node in turn, until it succeeds.
async fn with_retries(mut work: impl AsyncFnMut(&Channel) -> Outcome) {
    for url in env::var("AMQP_URLS").expect("Ferret sets AMQP_URLS").split(',').cycle() {
        let attempt = async {
            let connection = Connection::connect(url, Default::default()).await?;
            let channel = connection.create_channel().await?;
            let durable = QueueDeclareOptions { durable: true, ..Default::default() };
            channel.queue_declare("shop".into(), durable, Default::default()).await?;
            work(&channel).await?;
            Outcome::Ok(connection.close(200, "done".into()).await?)
        };
        let Err(error) = attempt.await else { return };
        println!("reconnecting after {error}");
        sleep(Duration::from_millis(200)).await;
    }
}
