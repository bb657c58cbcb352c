//! A worker and a producer on lapin, with its automatic recovery. Usage: app worker|producer
//!
//! If lapin cannot recover the connection, the process exits, and its supervisor restarts it.

use std::path::{Path, PathBuf};
use std::{env, error::Error, time::Duration};

use futures_lite::StreamExt;
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions, ConfirmSelectOptions,
    QueueDeclareOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Confirmation, Connection, ConnectionProperties};
use tokio::{fs::File, time::sleep};

const JOBS: u32 = 8;
const PERSISTENT: u8 = 2;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data = PathBuf::from(env::var("FERRET_DATA")?);
    let properties = ConnectionProperties::default().enable_auto_recover();
    let connection = Connection::connect(&env::var("AMQP_URL")?, properties).await?;
    if env::args().nth(1).as_deref() == Some("producer") {
        return produce(&open_channel(&connection).await?, &data).await;
    }
    // Recovery covers only the connection. After a channel error or a cancel, the worker needs a new channel.
    loop {
        if let Err(error) = work(&open_channel(&connection).await?, &data).await {
            eprintln!("the consumer failed: {error}");
        }
    }
}

async fn open_channel(connection: &Connection) -> lapin::Result<Channel> {
    loop {
        match try_open_channel(connection).await {
            Err(_) if !connection.status().errored() => sleep(Duration::from_secs(1)).await,
            result => return result,
        }
    }
}

async fn try_open_channel(connection: &Connection) -> lapin::Result<Channel> {
    let channel = connection.create_channel().await?;
    channel.confirm_select(ConfirmSelectOptions::default()).await?;
    let mut arguments = FieldTable::default();
    arguments.insert("x-queue-type".into(), AMQPValue::LongString("quorum".into()));
    channel.queue_declare("jobs".into(), QueueDeclareOptions::durable(), arguments).await?;
    Ok(channel)
}

async fn work(channel: &Channel, data: &Path) -> Result<(), Box<dyn Error>> {
    channel.basic_qos(5, BasicQosOptions::default()).await?;
    let options = BasicConsumeOptions::default();
    let mut consumer = channel.basic_consume("jobs".into(), "worker".into(), options, FieldTable::default()).await?;
    while let Some(delivery) = consumer.next().await {
        let delivery = match delivery {
            Ok(delivery) => delivery,
            Err(error) => {
                channel.wait_for_recovery(error).await?;
                continue;
            }
        };
        let job = String::from_utf8_lossy(&delivery.data);
        sleep(Duration::from_millis(100)).await;
        File::create(data.join(format!("{job}.done"))).await?.sync_all().await?;
        if let Err(error) = delivery.ack(BasicAckOptions::default()).await {
            channel.wait_for_recovery(error).await?;
        }
    }
    Ok(())
}

async fn produce(channel: &Channel, data: &Path) -> Result<(), Box<dyn Error>> {
    for number in 1..=JOBS {
        let job = format!("job-{number}");
        let mark = data.join(format!("{job}.sent"));
        while !mark.exists() {
            match publish(channel, &job).await {
                Ok(Confirmation::Ack(None)) => drop(File::create(&mark).await?),
                Ok(refusal) => eprintln!("{job} failed: {refusal:?}"),
                Err(error) => channel.wait_for_recovery(error).await?,
            }
            sleep(Duration::from_millis(200)).await;
        }
    }
    Ok(())
}

async fn publish(channel: &Channel, job: &str) -> lapin::Result<Confirmation> {
    let properties = BasicProperties::default().with_delivery_mode(PERSISTENT).with_message_id(job.into());
    let options = BasicPublishOptions::default();
    channel.basic_publish("".into(), "jobs".into(), options, job.as_bytes(), properties).await?.await
}
