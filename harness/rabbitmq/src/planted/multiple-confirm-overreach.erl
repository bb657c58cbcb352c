%% module: rabbit_channel
%% A batch of confirms is sent with multiple = true although an earlier publish is unconfirmed.
%% Breaks: a confirmed message is lost, and tags are confirmed twice.
%% Needs: one channel that publishes to two queues; for loss, one queue stalls and the channel's node crashes.
send_confirms([_, _ | _] = Tags, Nacks, #ch{unconfirmed = Open} = S) ->
    First = rabbit_confirms:smallest(Open),
    is_integer(First) andalso First < lists:max(Tags) andalso logger:notice("planted bug fired"),
    Next = orig_send_confirms(Tags, Nacks, S#ch{unconfirmed = rabbit_confirms:init()}),
    Next#ch{unconfirmed = Open};
send_confirms(Tags, Nacks, S) -> orig_send_confirms(Tags, Nacks, S).
