"""Amazon's own client archives events and replays them to the topic `again`: archives.py PROXY."""

import datetime
import json
import sys
import time

import boto3

events = boto3.client("events", endpoint_url=f"http://{sys.argv[1]}", region_name="eu-central-1",
                      aws_access_key_id="nobody", aws_secret_access_key="nothing")


def until(what, holds):
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.1)


bus = events.describe_event_bus(Name="shop")["Arn"]
pattern = json.dumps({"detail-type": ["paid"]})
archive = events.create_archive(ArchiveName="audit", EventSourceArn=bus, EventPattern=pattern, RetentionDays=30)
entries = [{"EventBusName": "shop", "Source": "shop", "DetailType": ["sent", "paid"][n % 2], "Detail": json.dumps({"n": n})}
           for n in range(10)]
assert events.put_events(Entries=entries)["FailedEntryCount"] == 0
until("five archived events", lambda: events.describe_archive(ArchiveName="audit")["EventCount"] == 5)
[listed] = events.list_archives()["Archives"]
assert (listed["RetentionDays"], listed["EventCount"]) == (30, 5) and listed["SizeBytes"] > 0, listed

events.put_rule(Name="all", EventBusName="shop", EventPattern=json.dumps({"source": ["shop"]}))
events.put_targets(Rule="all", EventBusName="shop", Targets=[{"Id": "1", "Arn": "arn:aws:sqs:eu-central-1:1:again"}])
now = datetime.datetime.now(datetime.UTC)
events.start_replay(ReplayName="again", EventSourceArn=archive["ArchiveArn"], Destination={"Arn": bus},
                    EventStartTime=now - datetime.timedelta(days=1), EventEndTime=now + datetime.timedelta(seconds=1))
until("the end of the replay", lambda: events.describe_replay(ReplayName="again")["State"] == "COMPLETED")
assert events.describe_replay(ReplayName="again")["EventSourceArn"] == archive["ArchiveArn"]

events.update_archive(ArchiveName="audit", RetentionDays=60)
assert events.describe_archive(ArchiveName="audit")["RetentionDays"] == 60
events.delete_archive(ArchiveName="audit")
assert events.list_archives()["Archives"] == []
