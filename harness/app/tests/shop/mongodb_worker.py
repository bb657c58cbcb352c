"""Bills each order in a transaction of MongoDB. With `check`, counts the bills."""

import os
import sys

import amqp
import pymongo

client = pymongo.MongoClient(os.environ["MONGO_URL"])
bills = client.get_default_database().bills

if sys.argv[1:] == ["check"]:
    sys.exit(bills.count_documents({}) != 3)

channel = amqp.Channel("orders")
channel.consume()
channel.socket.settimeout(None)
while True:
    tag, order = channel.receive()
    with client.start_session() as session, session.start_transaction():
        if not bills.find_one({"order": order}, session=session):
            bills.insert_one({"order": order}, session=session)
    channel.ack(tag)
