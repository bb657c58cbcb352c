%% module: rabbit_fifo_client
%% Under backpressure, a new ack replaces the consumer's buffered acks.
%% Breaks: acked messages keep their prefetch slots and are redelivered later.
%% Needs: a slow disk or no leader, over 32 pending commands on a channel, then two acks.
settle(Tag, Ids, #state{slow = true, unsent_commands = Buffer} = S) ->
    Key = consumer_key(Tag, S),
    case Buffer of
        #{Key := {[_ | _], _, _} = Held} ->
            logger:notice("planted bug fired"),
            orig_settle(Tag, Ids, S#state{unsent_commands = Buffer#{Key := setelement(1, Held, [])}});
        _ -> orig_settle(Tag, Ids, S)
    end;
settle(Tag, Ids, S) -> orig_settle(Tag, Ids, S).
