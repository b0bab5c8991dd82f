//! Records of any program: events and operations as JSON and as tables, whatever their fields are called.

use labrys_history::{Format, OrderBy, ReadOptions, Value, read_bytes};

use crate::support::{error_of, in_words, read, warnings};

/// Rows `TEXT => OPERATION | … ! WARNING`, with each operation as `process f key value -> completion`. `⏎` is a line break, `␉` a tab.
const SHAPES: &str = r#"
How an operation ended:
{"thread":0,"op":"read","value":1,"start":0,"end":1} => 0 read - nil -> 1
{"thread":0,"op":"write","value":2,"start":2,"end":3,"ok":false} => 0 write - 2 -> info ! did not succeed
{"thread":0,"op":"write","value":3,"start":4,"end":5,"error":"timeout"} => 0 write - 3 -> info
{"thread":0,"op":"write","value":3,"start":4,"end":5,"error":"version conflict"} => 0 write - 3 -> info ! did not succeed
{"thread":0,"op":"write","value":3,"start":4,"end":5,"error":"Forbidden"} => 0 write - 3 -> fail
{"thread":0,"op":"write","value":3,"start":4,"end":5,"error":"connection refused"} => 0 write - 3 -> info ! did not succeed
{"thread":0,"op":"write","value":3,"start":4,"end":5,"error":"connection refused","status":"failed"} => 0 write - 3 -> fail
{"thread":0,"op":"write","value":3,"start":4,"end":5,"error":"context deadline exceeded: connection refused","status":"failed"} => 0 write - 3 -> info
client,op,value,start,end⏎0,write,1,0,1⏎0,write,2,2,9223372036854775807⏎ => 0 write - 1 -> 1 | 0 write - 2 -> info
{"thread":0,"op":"write","value":3,"start":4,"end":5,"returned":null,"raised":"TimeoutError('timed out')"} => 0 write - 3 -> info
{"thread":0,"op":"write","value":3,"start":4,"end":5,"result":false} => 0 write - 3 -> info ! did not succeed
{"thread":0,"op":"transfer","from":"a","to":"b","amount":5,"start":4,"end":5,"result":false} => 0 transfer - {:from "a", :to "b", :amount 5} -> info ! did not succeed
{"thread":0,"op":"incr","by":5,"start":4,"end":5,"result":false} => 0 increment - 5 -> info ! did not succeed
{"thread":0,"op":"read","start":4,"end":5,"result":{"Ok":5}} => 0 read - nil -> 5
{"thread":0,"op":"read","start":4,"end":5,"result":{"Ok":false}} => 0 read - nil -> false
{"thread":0,"op":"write","value":3,"start":4,"end":5,"result":{"Err":"Timeout"}} => 0 write - 3 -> info
{"thread":0,"op":"write","value":3,"start":4,"end":5,"result":{"ok":false,"version":2}} => 0 write - 3 -> info ! did not succeed
{"thread":0,"op":"write","value":3,"start":4,"end":5,"result":{"error":"timeout","version":null}} => 0 write - 3 -> info
{"thread":0,"op":"write","value":3,"start":4,"end":5,"completed":false} => 0 write - 3 -> info ! did not succeed
{"thread":0,"op":"write","value":3,"start":4,"end":5,"timeout":true} => 0 write - 3 -> info
{"thread":0,"op":"write","value":3,"start":4,"end":5,"timeout":500} => 0 write - 3 -> 3
{"thread":0,"op":"write","value":3,"start":4,"end":5,"timeout":"500ms"} => 0 write - 3 -> 3
{"thread":0,"op":"write","value":3,"start":4,"end":5,"errno":"0"} => 0 write - 3 -> 3
{"thread":0,"op":"write","value":3,"start":4,"end":5,"error":"no error"} => 0 write - 3 -> 3
{"thread":0,"op":"write","value":4,"start":6,"end":7,"status":"failed"} => 0 write - 4 -> fail
{"thread":0,"op":"write","value":1,"start":1,"end":2,"status":"committed"} => 0 write - 1 -> 1
{"thread":0,"op":"write","value":1,"start":1,"end":2,"status":"DEADLINE_EXCEEDED"} => 0 write - 1 -> info
{"thread":0,"op":"write","value":1,"start":1,"end":2,"status":"ALREADY_EXISTS"}{"thread":0,"op":"write","value":2,"start":3,"end":4,"status":"INTERNAL"}{"thread":0,"op":"write","value":3,"start":5,"end":6,"status":"ROLLED BACK"} => 0 write - 1 -> fail | 0 write - 2 -> info | 0 write - 3 -> fail
client,op,value,status,start,end⏎0,write,1,409,0,1⏎0,write,2,408,2,3⏎0,write,3,502,4,5⏎0,write,4,302,6,7⏎ => 0 write - 1 -> fail | 0 write - 2 -> info | 0 write - 3 -> info | 0 write - 4 -> info
{"thread":0,"method":"PUT","key":"x","body":"1","code":503,"start":1,"end":2} => 0 put "x" "1" -> info
{"thread":0,"op":"write","value":5,"start":8,"end":9}{"thread":1,"op":"write","value":6,"start":8,"end":null} => 0 write - 5 -> 5 | 1 write - 6 -> info
{"client":1,"event":"invoke","op":"cas","old":7,"new":2}{"client":1,"event":"ok","op":"cas","success":false} => 1 cas - [7 2] -> info ! did not succeed
{"thread":0,"op":"write","value":1,"start":1,"end":2,"code":14}{"thread":0,"op":"write","value":2,"start":3,"end":4,"code":0} => 0 write - 1 -> 1 | 0 write - 2 -> 2 ! fields not used: `code`
{"thread":0,"op":"write","value":4,"start":6,"end":7,"status":"failed","error":"timeout"} => 0 write - 4 -> info
{"thread":0,"op":"write","value":4,"start":6,"end":7,"status":"failed","error":"insufficient funds"} => 0 write - 4 -> fail
{"thread":0,"op":"write","value":4,"start":6,"end":7,"status":"ok","error":"timeout"} => 0 write - 4 -> info
{"client":1,"type":"invoke","op":"put","key":"a","value":2}{"client":1,"type":"ok","op":"put","key":"a","value":2,"err":"timeout"} => 1 put "a" 2 -> info
{"client":1,"op":"acquire","lock":"l","acquired":true,"start":1,"end":2}{"client":2,"op":"acquire","lock":"l","acquired":false,"start":3,"end":4} => 1 acquire "l" nil -> nil | 2 acquire "l" nil -> fail
client,op,lock.acquired,start,end⏎1,acquire,true,1,2⏎2,acquire,false,3,4⏎1,release,,5,6⏎ => 1 acquire - nil -> nil | 2 acquire - nil -> fail | 1 release - nil -> nil
{"client":0,"op":"put","key":"a","value":"","start":0,"end":1}{"client":0,"op":"get","key":"a","found":false,"value":"","start":2,"end":3} => 0 put "a" "" -> "" | 0 get "a" nil -> nil
{"client":0,"event":"call","op":"get","key":"a"}{"client":0,"event":"return","op":"get","key":"a","exists":false,"value":0} => 0 get "a" nil -> nil
{"client":0,"op":"add","value":5,"start":0,"end":1}{"client":0,"op":"contains","value":5,"found":true,"start":2,"end":3}{"client":0,"op":"contains","value":6,"found":false,"start":4,"end":5} => 0 add - 5 -> 5 | 0 contains - 5 -> true | 0 contains - 6 -> false
{"client":0,"op":"cas","old":1,"new":2,"swapped":true,"start":0,"end":1}{"client":0,"op":"cas","old":1,"new":2,"swapped":false,"start":2,"end":3} => 0 cas - [1 2] -> [1 2] | 0 cas - [1 2] -> fail

Operations that touch or overlap:
{"op":"write","value":1,"start":0,"end":10}{"op":"write","value":2,"start":5,"end":6}{"op":"read","value":2,"start":10,"end":11} => 0 write - 1 -> 1 | 1 write - 2 -> 2 | 0 read - nil -> 2 ! operations without a process, taken for process 0: 3 ! operations that overlap another of their client, which were given clients of their own: 1
client,op,value,start,end⏎0,write,1,0,⏎0,write,2,20,30⏎0,read,2,30,40⏎ => 0 write - 1 -> info | 1 write - 2 -> 2 | 1 read - nil -> 2 ! which were given clients of their own: 1

Events whose fields have other names:
{"client_id":3,"event":"call","op":"write","arg":1,"ts":1}{"client_id":3,"event":"return","op":"write","arg":1,"ts":2}{"client_id":3,"event":"call","op":"read","ts":3}{"client_id":3,"event":"return","op":"read","output":1,"ts":4} => 3 write - 1 -> 1 | 3 read - nil -> 1
[{"process":3,"type":"invoke","f":"write","value":1},{"process":3,"type":"ok","f":"write","value":1}] => 3 write - 1 -> 1
[{"process":3,"kind":"invoke","f":"write","value":1},⏎{"process":3,"kind":"ok","f":"write","value":1}] => 3 write - 1 -> 1
{"ClientId":3,"Op":"Write","Value":1,"Call":0,"Return":1} => 3 write - 1 -> 1
{"processId":"a-1","eventType":"INVOKE","opName":"Write","newValue":1}{"processId":"a-1","eventType":"OK"} => a-1 write - 1 -> nil
{"client":1,"event":"started","op":"put","key":"a","value":1}{"client":1,"event":"completed","op":"put","key":"a"} => 1 put "a" 1 -> nil
{"client":1,"type":"request","op":"put","key":"a","value":1}{"client":1,"type":"reply","op":"put","key":"a"} => 1 put "a" 1 -> nil
{"client":0,"op":"read","kind":3,"startTimeUnixNano":"1741944413592645007","endTimeUnixNano":"1741944413601243831","value":1} => 0 read - nil -> 1
{"client":0,"op":"write","value":1,"phase":"start"}{"client":0,"op":"write","phase":"end"} => 0 write - 1 -> nil
sent_at;client;method;path;body;status;reply;took_ms⏎2026-01-05T10:00:00.010Z;a;PUT;/x;red;201;;12⏎2026-01-05T10:00:00.030Z;b;GET;/x;;200;red;4⏎ => a put "/x" "red" -> "red" | b get "/x" nil -> "red"
{"started":"2026-01-05 10:00:00,100","elapsed":"3.2ms","actor":"p","action":"publish","topic":"t","message":{"id":1}}{"started":"2026-01-05 10:00:00,110","elapsed":"900µs","actor":"c","action":"consume","topic":"t","message":{"id":1}} => p enqueue "t" {:id 1} -> {:id 1} | c dequeue "t" nil -> {:id 1}
{"client":0,"call":"write","arg":1,"start":"10:00:00.5","end":"10:00:01"} => 0 write - 1 -> 1
{"process":0,"kind":"invoke","f":"set","key":"x","value":1}⏎{"process":0,"kind":"ok","f":"set","key":"x","value":1}⏎{"process":0,"kind":"invoke","f":"get","key":"x"}⏎{"process":0,"kind":"ok","f":"get","key":"x","value":1} => 0 write "x" 1 -> 1 | 0 get "x" nil -> 1
{"process":0,"kind":"invoke","f":"put","value":1}⏎{"process":0,"kind":"ok","f":"put","value":1}⏎{"process":0,"kind":"invoke","f":"get"}⏎{"process":0,"kind":"ok","f":"get","value":1} => 0 write - 1 -> 1 | 0 read - nil -> 1
{"client":0,"op":"put","value":[0,1],"start":0,"end":1}{"client":1,"op":"read","result":[0,1],"start":2,"end":3} => 0 write - [0 1] -> [0 1] | 1 read - nil -> [0 1]
{"process":0,"kind":"invoke","f":"grant","value":500}⏎{"process":0,"kind":"ok","f":"grant","value":[7,500]}⏎{"process":0,"kind":"invoke","f":"put","value":[7,1]}⏎{"process":0,"kind":"ok","f":"put","value":[7,1]} => 0 grant - 500 -> [7 500] | 0 put - [7 1] -> [7 1]

Values in several fields:
{"thread":2,"type":"cas","old":1,"new":2,"result":true,"start":11,"end":12,"success":true} => 2 cas - [1 2] -> true
{"thread":2,"op":"cas","expected":1,"value":2,"result":true,"start":11,"end":12} => 2 cas - [1 2] -> true
{"thread":2,"op":"cas","previous":5,"expected":1,"new":2,"result":false,"start":11,"end":12} => 2 cas - [1 2] -> fail
{"process":0,"type":"invoke","f":"transfer","from":0,"to":1,"amount":5}{"process":0,"type":"ok","f":"transfer"}{"process":1,"type":"invoke","f":"read"}{"process":1,"type":"ok","f":"read","value":{"0":95,"1":5}} => 0 transfer - {:from 0, :to 1, :amount 5} -> nil | 1 read - nil -> {:0 95, :1 5}
client,op,src,dst,amount,balances,start,end⏎a,Transfer,x,y,5,,0,1⏎b,read,,,,"{""x"":95,""y"":5}",2,3 => a transfer - {:from "x", :to "y", :amount 5} -> {:from "x", :to "y", :amount 5} | b read - nil -> {:x 95, :y 5}
{"client":0,"op":"put","args":["x",1],"start":0,"end":1}{"client":0,"op":"cas","args":["x",1,2],"result":true,"start":2,"end":3}{"client":0,"op":"get","args":["x"],"result":2,"start":4,"end":5} => 0 put "x" 1 -> 1 | 0 cas "x" [1 2] -> true | 0 get "x" nil -> 2
{"client":0,"op":"write","args":[1],"start":0,"end":1}{"client":0,"op":"cas","args":[1,2],"result":true,"start":2,"end":3}{"client":0,"op":"read","args":[],"result":2,"start":4,"end":5} => 0 write - 1 -> 1 | 0 cas - [1 2] -> true | 0 read - nil -> 2
{"session":"s","begin":1,"end":2,"status":"COMMITTED","reads":{"a":1},"writes":{"b":2}}{"session":"s","begin":3,"end":4,"status":"aborted","reads":{},"writes":{"b":3}} => s txn - [[:r "a" 1] [:w "b" 2]] -> [[:r "a" 1] [:w "b" 2]] | s txn - [[:w "b" 3]] -> fail

Objects within records, and around them:
{"client":0,"request":{"op":"put","key":"a/b","value":1},"response":{"status":"ok"},"start":0,"end":1}{"client":1,"request":{"op":"get","key":"a/b"},"response":{"key":"a/b","value":1},"start":2,"end":3} => 0 put "a/b" 1 -> 1 | 1 get "a/b" nil -> 1
{"client":0,"op":{"type":"put","key":"x","value":1},"start":0,"end":1} => 0 put "x" 1 -> 1
{"process":0,"type":"invoke","f":"write","value":{"key":"x","value":1}}{"process":0,"type":"ok","f":"write","value":{"key":"x","value":1}} => 0 write "x" 1 -> 1
{"client":0,"op":"put","key":"x","value":{"key":"y","value":1},"start":0,"end":1} => 0 put "x" {:key "y", :value 1} -> {:key "y", :value 1}
{"seed":7,"nodes":[{"name":"n1"}],"operations":[⏎{"client":0,"op":"write","value":1,"start":0,"end":1}⏎]} => 0 write - 1 -> 1
{"history":[{"process":3,"type":"invoke","f":"write","value":1},{"process":3,"type":"ok","f":"write","value":1}]} => 3 write - 1 -> 1
{"events":[{"ClientId":0,"Input":{"Op":"put","Key":"x","Value":"a"},"Call":0,"Output":{"Value":""},"Return":1}]} => 0 put "x" "a" -> nil
{"process":3,"type":"invoke","f":"write","value":1},⏎{"process":3,"type":"ok","f":"write","value":1},⏎ => 3 write - 1 -> 1
{"event":"setup","accounts":{"a":100}}⏎{"event":"membership","action":"add","node":"n4"}⏎{"client":0,"op":"write","value":1,"start":0,"end":1} => 0 write - 1 -> 1 ! records that are not operations, which were left out: 2
{"client":0,"op":{"Write":3},"invoked_at":{"secs":0,"nanos":5},"returned_at":{"secs":0,"nanos":9},"result":{"Ok":"Written"}}{"client":0,"op":{"CompareAndSwap":{"expected":3,"new":4}},"invoked_at":{"secs":1,"nanos":0},"returned_at":{"secs":1,"nanos":7},"result":{"Ok":{"Swapped":false}}}{"client":0,"op":"Read","invoked_at":{"secs":2,"nanos":5},"returned_at":{"secs":2,"nanos":9},"result":{"Ok":{"Value":3}}} => 0 write - 3 -> "Written" | 0 cas - [3 4] -> fail | 0 read - nil -> 3 ! only the value in them is used: 2
{"client":0,"op":"put","key":"a","value":"x","start":0,"end":1}{"client":0,"op":"get","key":"a","result":{"value":"x","version":1},"start":2,"end":3} => 0 put "a" "x" -> "x" | 0 get "a" nil -> "x" ! only the value in them is used: 1
{"client":0,"op":"put","key":"a","value":0,"start":0,"end":1}{"client":0,"op":"get","key":"a","result":{"found":true,"value":0},"start":2,"end":3}{"client":0,"op":"get","key":"a","result":{"found":false,"value":0},"start":4,"end":5}{"client":0,"op":"get","key":"a","result":{"found":false},"start":6,"end":7} => 0 put "a" 0 -> 0 | 0 get "a" nil -> 0 | 0 get "a" nil -> nil | 0 get "a" nil -> nil ! only the value in them is used: 3
{"client":0,"op":"put","key":"a","value":1,"start":0,"end":1}{"client":0,"op":"get","key":"a","result":{"version":7,"data":1},"start":2,"end":3}{"client":0,"op":"get","key":"b","result":{"version":0,"data":null},"start":4,"end":5} => 0 put "a" 1 -> 1 | 0 get "a" nil -> 1 | 0 get "b" nil -> nil ! only the value in them is used: 2
{"client":0,"op":"cas","value":[1,2],"result":{"applied":false,"current":3},"start":0,"end":1} => 0 cas - [1 2] -> fail ! only the value in them is used: 1
{"client":0,"op":"acquire","result":{"acquired":true,"token":7},"start":0,"end":1}{"client":1,"op":"acquire","result":{"acquired":false,"token":0},"start":2,"end":3} => 0 acquire - nil -> 7 | 1 acquire - nil -> fail ! only the value in them is used: 2
{"client":0,"op":"put","key":"a","value":{"x":1},"start":0,"end":1}{"client":0,"op":"get","key":"a","result":{"x":1},"start":2,"end":3} => 0 put "a" {:x 1} -> {:x 1} | 0 get "a" nil -> {:x 1}

Tables:
process,type,f,value⏎3,invoke,write,1⏎3,ok,write,1⏎3,invoke,read,⏎3,ok,read,1⏎ => 3 write - 1 -> 1 | 3 read - nil -> 1
# made by a program⏎client;op;value;result;start;end⏎3;read;;1;2.5;3⏎3;write;1;;0.5;1.5⏎ => 3 write - 1 -> 1 | 3 read - nil -> 1
client␉op␉value␉start␉end⏎3␉write␉1␉0␉1⏎3␉read␉"1"␉2␉3 => 3 write - 1 -> 1 | 3 read - nil -> 1
start,end,op,client,value⏎2026-01-05T10:00:00Z,2026-01-05T10:00:01Z,write,3,1⏎2026-01-05T10:00:02.5Z,2026-01-05T10:00:03Z,read,3,1⏎ => 3 write - 1 -> 1 | 3 read - nil -> 1
process,type,f,value,note⏎0,invoke,txn,"[[""r"",""x"",null]]",a b⏎0,info,txn,[:r 1],⏎ => 0 txn - [[:r "x" nil]] -> info
client,op,value,start,end⏎0,write,1,0,1⏎1,read,NaN,2,3⏎ => 0 write - 1 -> 1 | 1 read - nil -> nil ! no `read` returned a value
client,op,start,end⏎0,write,0,1⏎ => 0 write - nil -> nil ! no `write` has a value
,client,op,value,start,end⏎0,a,write,1,0,1⏎1,a,read,1,2,3⏎ => a write - 1 -> 1 | a read - nil -> 1
query_start_time␉duration_us␉client_name␉op␉delta␉value⏎2025-03-14 09:26:53.000001␉5␉a␉inc␉2␉\N⏎2025-03-14 09:26:54.000001␉5␉a␉get␉\N␉2⏎ => a increment - 2 -> 2 | a read - nil -> 2

A result that is only a status is not what was read:
client,op,value,start,end,result⏎0,write,1,0,1,OK⏎0,read,1,2,3,OK⏎0,write,2,4,5,timeout⏎ => 0 write - 1 -> "OK" | 0 read - nil -> 1 | 0 write - 2 -> info
client,op,value,start,end,result⏎0,write,1,0,1,200⏎0,read,1,2,3,200⏎0,write,2,4,5,503⏎ => 0 write - 1 -> 200 | 0 read - nil -> 1 | 0 write - 2 -> info
client,op,value,start,end,result⏎0,write,200,0,1,⏎0,read,,2,3,200⏎ => 0 write - 200 -> 200 | 0 read - nil -> 200
{"client":0,"op":"get","arg":"x","result":"not found","start":0,"end":1} => 0 get - "x" -> nil
{"client":0,"event":"call","op":"read"}{"client":0,"event":"return","op":"read","value":5,"response":"OK"} => 0 read - nil -> 5
{"client":0,"event":"call","op":"read"}{"client":0,"event":"return","value":5,"response":200} => 0 read - nil -> 5
{"client":0,"event":"call","op":"read"}{"client":0,"event":"return","value":null,"response":200} => 0 read - nil -> nil
{"client":0,"event":"call","op":"read"}{"client":0,"event":"return","value":null,"result":200} => 0 read - nil -> 200

Numbers in another form:
{"client":0,"op":"write","value":82,"start":0,"end":1}{"client":0,"op":"read","value":"82","start":2,"end":3} => 0 write - 82 -> 82 | 0 read - nil -> 82 ! only some functions have integers
{"client":0,"op":"write","value":82,"start":0,"end":1}{"client":0,"op":"read","value":"082","start":2,"end":3} => 0 write - 82 -> 82 | 0 read - nil -> "082"
client,op,value,result,start,end⏎0.0,write,1.0,,0,1⏎1.0,read,,1,2,3⏎ => 0 write - 1 -> 1 | 1 read - nil -> 1 ! only some functions have integers
{"client":0,"op":"write","value":1,"start":0,"end":1}{"client":0,"op":"cas","value":[1,2],"start":2,"end":3}{"client":1,"op":"read","result":"2","start":4,"end":5} => 0 write - 1 -> 1 | 0 cas - [1 2] -> [1 2] | 1 read - nil -> 2 ! only some functions have integers
client,op,value,start,end⏎0,write,1,0,1⏎0,cas,"[""1"",""2""]",2,3⏎0,read,2,4,5⏎ => 0 write - 1 -> 1 | 0 cas - [1 2] -> [1 2] | 0 read - nil -> 2 ! only some functions have integers
{"client":0,"op":"sadd","value":2,"start":0,"end":1}{"client":0,"op":"smembers","result":["2"],"start":2,"end":3} => 0 add - 2 -> 2 | 0 read - nil -> [2] ! only some functions have integers
{"client":0,"op":"txn","value":[["w","3",1],["r","3","1"]],"start":0,"end":1} => 0 txn - [[:w "3" 1] [:r "3" 1]] -> [[:w "3" 1] [:r "3" 1]] ! only some functions have integers
client,op,key,value,start,end⏎0,append,x,1,0,1⏎0,append,x,2,2,3⏎0,get,x,12,4,5⏎ => 0 append "x" "1" -> "1" | 0 append "x" "2" -> "2" | 0 get "x" nil -> "12"
client,op,key,value,start,end⏎0,append,x,1,0,1⏎0,get,x,[1],2,3⏎ => 0 append "x" 1 -> 1 | 0 get "x" nil -> [1]

Functions and results of other programs:
client,op,key,value,start,end⏎0,UPSERT,x,1,0,1⏎0,SELECT,x,1,2,3⏎0,INSERT,x,1,4,5⏎ => 0 write "x" 1 -> 1 | 0 read "x" nil -> 1 | 0 write "x" 1 -> 1
client,op,key,value,start,end⏎0,POST,x,1,0,1⏎0,GET,x,1,2,3⏎0,Del,x,,4,5⏎ => 0 put "x" 1 -> 1 | 0 get "x" nil -> 1 | 0 delete "x" nil -> nil
client,op,value,start,end⏎0,insert,1,0,1⏎ => 0 insert - 1 -> 1
client,op,key,value,start,end⏎0,insert,a,1,0,1⏎0,read,a,[1],2,3⏎ => 0 insert "a" 1 -> 1 | 0 read "a" nil -> [1]
client,op,delta,start,end⏎0,incr,2,0,1⏎ => 0 increment - 2 -> 2
client,op,result,start,end⏎0,incr,2,0,1⏎ => 0 increment-and-get - nil -> 2
{"client":0,"op":"incr","by":5,"start":0,"end":1} => 0 increment - 5 -> 5
{"client":0,"op":"enqueue","value":"x","start":0,"end":1}{"client":1,"op":"dequeue","result":"x","start":2,"end":3}{"client":1,"op":"dequeue","result":"","start":4,"end":5} => 0 enqueue - "x" -> "x" | 1 dequeue - nil -> "x" | 1 dequeue - nil -> nil
{"client":0,"op":"put","key":"a","value":1,"result":null,"start":0,"end":1}{"client":0,"op":"put","key":"a","value":2,"result":1,"start":2,"end":3} => 0 put "a" 1 -> 1 | 0 cas "a" [1 2] -> [1 2] ! the values that these replaced: 1
{"client":0,"op":"put","key":"a","value":1,"result":7,"start":0,"end":1}{"client":0,"op":"put","key":"a","value":2,"result":8,"start":2,"end":3} => 0 put "a" 1 -> 7 | 0 put "a" 2 -> 8
client,op,key,value,result,start,end⏎0,put,a,2,7,0,1⏎0,put,a,6,8,2,3⏎0,put,a,3,2,4,5⏎0,put,a,4,3,6,7⏎ => 0 put "a" 2 -> 7 | 0 put "a" 6 -> 8 | 0 put "a" 3 -> 2 | 0 put "a" 4 -> 3
client,op,key,value,result,start,end⏎0,put,a,3,1,0,1⏎0,put,a,2,2,2,3⏎0,put,a,4,3,4,5⏎0,put,a,5,4,6,7⏎ => 0 put "a" 3 -> 1 | 0 put "a" 2 -> 2 | 0 put "a" 4 -> 3 | 0 put "a" 5 -> 4
client,op,value,result,error,start,end⏎0,incr,1,1,,0,1⏎0,incr,5,,timeout,2,3⏎0,decr,1,0,,4,5⏎ => 0 increment-and-get - 1 -> 1 | 0 increment-and-get - 5 -> info | 0 decrement-and-get - 1 -> 0
client,op,value,result,start,end⏎0,SADD,a,1,0,1⏎0,SREM,b,0,2,3⏎0,SISMEMBER,a,1,4,5⏎ => 0 add - "a" -> true | 0 remove - "b" -> false | 0 contains - "a" -> true
client,op,value,result,start,end⏎0,add,a,1,0,1⏎0,add,a,0,2,3⏎0,contains,a,,4,5⏎ => 0 add - "a" -> true | 0 add - "a" -> false | 0 contains - "a" -> nil
client,op,value,result,start,end⏎0,add,a,true,0,1⏎0,read,,"[""a""]",2,3⏎ => 0 add - "a" -> nil | 0 read - nil -> ["a"] ! results `true` of `add` or `remove`, which probably say that the set changed: 1
client,op,value,result,start,end⏎0,add,a,1,0,1⏎0,add,b,2,2,3⏎0,read,,"[""a"",""b""]",4,5⏎ => 0 add - "a" -> 1 | 0 add - "b" -> 2 | 0 read - nil -> ["a" "b"] ! that are not checked: 2
client,op,key,result,start,end⏎0,DEL,x,0,0,1⏎0,DEL,x,1,2,3⏎ => 0 delete "x" nil -> fail | 0 delete "x" nil -> true ! that are not checked: 1
client,op,key,expected,new,result,start,end⏎0,cas,x,1,2,0,0,1⏎0,cas,x,1,2,1,2,3⏎ => 0 cas "x" [1 2] -> fail | 0 cas "x" [1 2] -> true
{"client":1,"event":"invoke","op":"get","key":"x"}{"client":1,"event":"fail","op":"get","key":"x","error":"ErrNoKey"} => 1 get "x" nil -> nil
{"client":1,"event":"invoke","op":"get","key":"x"}{"client":1,"event":"return","op":"get","key":"x","status":404} => 1 get "x" nil -> nil
{"client":1,"event":"invoke","op":"get","key":"x"}{"client":1,"event":"return","op":"get","key":"x","status":"NOT_FOUND"} => 1 get "x" nil -> nil
{"client":1,"event":"invoke","op":"get","key":"x"}{"client":1,"event":"fail","op":"get","key":"x","error":"leader not found"} => 1 get "x" nil -> fail
[{"ClientId":0,"Input":{"Op":"cas","Value":[5,2]},"Call":20,"Output":{"Ok":false},"Return":30}] => 0 cas - [5 2] -> info ! did not succeed
[{"ClientId":0,"Input":{"Op":"cas","Value":[5,2]},"Call":40,"Output":{"Value":false},"Return":50}] => 0 cas - [5 2] -> fail

Porcupine's operations of other programs:
[{"ClientId":1,"Input":{"Op":"put","Key":"x","Value":"a"},"Call":20,"Output":{"Value":""},"Return":30,"Metadata":[1]},{"ClientId":0,"Input":{"op":2,"key":"x","value":""},"Call":5,"Output":{"value":"a"},"Return":25,"Metadata":"m"},{"ClientId":2,"Input":true,"Call":5,"Output":null,"Return":9223372036854775807,"Metadata":null,"New":{}},{"ClientId":3,"Input":{"type":"range","key":"k"},"Call":6,"Output":{"kind":"maybe"},"Return":7}] => 0 append "x" "" -> "a" | 2  - true -> info | 3  - {"type" "range", "key" "k"} -> {"kind" "maybe"} | 1 put "x" "a" -> nil
{"Input":1,"Call":0,"Output":null,"Return":10}{"Input":2,"Call":10,"Output":null,"Return":10}{"Input":3,"Call":10,"Output":{"kind":"info"},"Return":12}{"Input":4,"Call":9,"Output":null,"Return":11}{"Input":5,"Call":13,"Output":null,"Return":14} => 0  - 1 -> nil | 1  - 4 -> nil | 0  - 2 -> nil | 0  - 3 -> info | 0  - 5 -> nil ! operations that overlap another of their client, which were given clients of their own: 1
[{"ClientId":0,"Input":{"Op":0,"Key":"x","Value":""},"Call":0,"Output":{"Value":""},"Return":0},{"ClientId":0,"Input":{"Op":1,"Key":"x","Value":"a"},"Call":1,"Output":{"Value":""},"Return":1},{"ClientId":0,"Input":{"Op":2,"Key":"x","Value":"b"},"Call":2,"Output":{"Value":""},"Return":2},{"ClientId":0,"Input":{"Op":0,"Key":"x","Value":""},"Call":3,"Output":{"Value":"ab"},"Return":3},{"ClientId":0,"Input":{"Op":3,"Key":"x","Value":"c"},"Call":4,"Output":{"Value":""},"Return":4}] => 0 get "x" nil -> nil | 0 put "x" "a" -> nil | 0 append "x" "b" -> nil | 0 get "x" nil -> "ab" | 0 3 "x" "c" -> nil
[{"ClientId":0,"Input":{"Kind":"Put","Key":"x","Val":7},"Call":0,"Output":{"Val":0,"Err":"OK"},"Return":0},{"ClientId":0,"Input":{"Kind":"Get","Key":"x","Val":0},"Call":1,"Output":{"Val":7,"Err":"OK"},"Return":1}] => 0 put "x" 7 -> 0 | 0 get "x" 0 -> 7
[{"ClientId":0,"Input":{"Method":"put","Key":"x","Data":7},"Call":0,"Output":{"Data":0,"Ok":true},"Return":0},{"ClientId":0,"Input":{"Method":"get","Key":"x","Data":0},"Call":1,"Output":{"Data":7,"Ok":true},"Return":1}] => 0 put "x" 7 -> 0 | 0 get "x" 0 -> 7
[{"ClientId":0,"Input":{"IsWrite":true,"Value":7},"Call":0,"Output":0,"Return":0},{"ClientId":0,"Input":{"IsWrite":false,"Value":0},"Call":1,"Output":7,"Return":1}] => 0 write - 7 -> 0 | 0 read - 0 -> 7
[{"ClientId":0,"Input":{"IsWrite":true,"Val":2},"Call":0,"Output":{"Val":0},"Return":10},{"ClientId":1,"Input":{"IsWrite":false,"Val":0},"Call":20,"Output":{"Val":0},"Return":9223372036854775807}] => 0 write - 2 -> 0 | 1 read - 0 -> info
[{"ClientId":0,"Input":{"Op":false,"Value":7},"Call":0,"Output":0,"Return":0},{"ClientId":0,"Input":{"Op":true,"Value":0},"Call":1,"Output":7,"Return":1}] => 0 write - 7 -> 0 | 0 read - 0 -> 7
[{"ClientId":0,"Input":{"Op":0,"Key":"x","Value":"7"},"Call":0,"Output":{"Value":""},"Return":0},{"ClientId":0,"Input":{"Op":1,"Key":"x","Value":""},"Call":1,"Output":{"Value":"7"},"Return":1}] => 0 put "x" "7" -> nil | 0 get "x" nil -> "7" ! says the opposite of Porcupine's examples
[{"ClientID":0,"Request":{"Op":"Put","Key":"x","Expect":"","Value":"a"},"Response":{"OK":true,"Value":"","Err":""},"Call":0,"Return":1},{"ClientID":0,"Request":{"Op":"CompareAndSwap","Key":"x","Expect":"b","Value":"c"},"Response":{"OK":false,"Value":"","Err":""},"Call":2,"Return":3},{"ClientID":0,"Request":{"Op":"Get","Key":"x","Expect":"","Value":""},"Response":{"OK":true,"Value":"a","Err":""},"Call":4,"Return":5}] => 0 put "x" "a" -> nil | 0 cas "x" ["b" "c"] -> info | 0 get "x" nil -> "a" ! did not succeed

Those of Jepsen keep their meaning:
INFO  jepsen.util - 3␉:invoke␉:cas␉[1 2]⏎INFO  jepsen.util - 3␉:fail␉:cas␉[1 2]⏎ => 3 cas - [1 2] -> fail
INFO  jepsen.util - 3   :invoke :cas    [1 2]⏎⏎INFO  jepsen.util - 3   :fail   :cas    [1 2] => 3 cas - [1 2] -> fail
2026-11-21 03:00:00,123{GMT}␉INFO␉[jepsen worker 0] jepsen.util: 3␉:invoke␉:cas␉[1 2]⏎INFO [2026-11-21 03:00:00,124] jepsen worker 0 - jepsen.util 3␉:fail␉:cas␉[1 2]⏎ => 3 cas - [1 2] -> fail
{:process 0, :type :invoke, :f :increment, :value 1}{:process 0, :type :ok, :f :increment, :value 3} => 0 increment - 1 -> 3
{:process 0, :type :invoke, :f :read, :value nil}{:process 0, :type :fail, :f :read, :error :not-found} => 0 read - nil -> fail
{:process 0, :type :invoke, :f :cas, :value [5 2]}{:process 0, :type :ok, :f :cas, :value false} => 0 cas - [5 2] -> fail
"#;

#[test]
fn each_shape_is_read_as_it_is_meant() {
    let mut wrong = Vec::new();
    for (text, expected) in SHAPES.lines().filter_map(|row| row.split_once(" => ")) {
        let report = read(&text.replace('⏎', "\n").replace('␉', "\t"));
        let mut expected = expected.split(" ! ");
        let operations = expected.next().unwrap_or_default();
        let found = warnings(&report);
        let has_warnings = found.len() == expected.clone().count()
            && found.iter().zip(expected).all(|(found, expected)| found.contains(expected));
        if in_words(&report).join(" | ") != operations || !has_warnings {
            wrong.push(format!("{text}\n  found {}\n  {found:?}", in_words(&report).join(" | ")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn an_event_has_an_error_only_if_its_record_says_why_it_failed() {
    for (field, error) in [
        (r#""timed_out":false"#, None),
        (r#""failed":true"#, None),
        (r#""error":null"#, None),
        (r#""timed_out":true"#, Some("true")),
        (r#""error":"closed""#, Some("\"closed\"")),
    ] {
        let text = format!(
            r#"{{"process":0,"type":"invoke","f":"cas","value":[1,2]}}{{"process":0,"type":"fail","f":"cas","value":[1,2],{field}}}"#
        );
        let report = read(&text);
        let found = report.history.events()[1].error().map(ToString::to_string);
        assert_eq!(found.as_deref(), error, "{field}");
    }
}

#[test]
fn times_values_keys_and_clients_are_found_under_other_names() {
    let times = "start end,call return,begin finish,invoke complete,start_time end_time,startTime endTime,started_at finished_at,\
                 invoked-at returned-at,start_ms end_ms,StartTimestampNs EndTimestampNs,t_start t_end,request_ts response_ts,t0 t1";
    for (start, end) in times.split(',').filter_map(|names| names.split_once(' ')) {
        let text = format!(
            r#"[{{"client":"b","op":"read","key":"x","value":null,"result":1,"{start}":12,"{end}":15}},
                {{"client":"a","op":"WRITE","key":"x","value":1,"result":"OK","{start}":0,"{end}":10}}]"#
        );
        let report = read(&text);
        assert_eq!((report.format, report.history.order_by()), (Format::Json, OrderBy::Record), "{start}");
        assert_eq!(in_words(&report), ["a write \"x\" 1 -> \"OK\"", "b read \"x\" nil -> 1"], "{start}");
        assert!(report.warnings.is_empty(), "{start}: {:?}", report.warnings);
    }
    for names in [
        ["client", "key", "value", "value"],
        ["node", "object", "data", "data"],
        ["host", "lock", "payload", "got"],
        ["conn", "topic", "item", "observed"],
        ["connection_id", "account", "amount", "reply"],
        ["user", "queue", "delta", "response"],
    ] {
        let [client, key, argument, result] = names;
        let text = format!(
            r#"{{"{client}":"a","op":"write","{key}":"x","{argument}":1,"start":0,"end":1}}
               {{"{client}":"b","op":"read","{key}":"x","{result}":1,"start":2,"end":3}}"#
        );
        let report = read(&text);
        assert_eq!(in_words(&report), ["a write \"x\" 1 -> 1", "b read \"x\" nil -> 1"], "{text}");
        assert!(report.warnings.is_empty(), "{:?}", report.warnings);
    }
}

#[test]
fn times_keep_their_order_and_length_in_any_unit() {
    for (name, times, expected_ns) in [
        (
            "start",
            ["0.25", "1", "2.5", "1000"],
            [250_000_000, 1_000_000_000, 2_500_000_000, 1_000_000_000_000],
        ),
        ("start", ["7", "8", "9", "10"], [7, 8, 9, 10]),
        ("start_ms", ["7", "8", "9.5", "10"], [7_000_000, 8_000_000, 9_500_000, 10_000_000]),
        (
            "start",
            ["1767607200", "1767607201", "1767607202", "1767607203"],
            [1_767_607_200, 1_767_607_201, 1_767_607_202, 1_767_607_203].map(|second| second * 1_000_000_000),
        ),
        (
            "start",
            ["1767607200123.5", "1767607200124", "1767607200125", "1767607200126.25"],
            [1_767_607_200_123_500, 1_767_607_200_124_000, 1_767_607_200_125_000, 1_767_607_200_126_250]
                .map(|micros| micros * 1_000),
        ),
        (
            "start",
            [
                "\"2026-01-05T10:00:00Z\"",
                "\"2026-01-05 10:00:01\"",
                "\"2026-01-05T11:00:02+01:00\"",
                "\"2026-01-05T10:00:03.5\"",
            ],
            [1_767_607_200_000, 1_767_607_201_000, 1_767_607_202_000, 1_767_607_203_500]
                .map(|ms| ms * 1_000_000),
        ),
    ] {
        let end = name.replace("start", "end");
        let text = format!(
            r#"{{"op":"read","value":1,"{name}":{},"{end}":{}}}{{"op":"read","value":2,"{name}":{},"{end}":{}}}"#,
            times[0], times[1], times[2], times[3]
        );
        let read_ns: Vec<u64> = read(&text).history.events().iter().map(|event| event.time_ns).collect();
        assert_eq!(read_ns, expected_ns, "{text}");
    }
    let edn = "{:type :invoke, :process 0, :time #inst \"2026-01-05T10:00:00Z\"}{:type :ok, :process 0, :time #inst \"2026-01-05T10:00:01Z\"}
               {:type :invoke, :process 0, :time \"2026-01-05T10:00:02Z\"}";
    let read_ns: Vec<u64> =
        read(edn).history.events().iter().map(|event| event.time_ns / 1_000_000_000).collect();
    assert_eq!(read_ns, [1_767_607_200, 1_767_607_201, 1_767_607_202]);
    let fractions =
        "{:type :invoke, :process 0, :time 0.5}{:type :ok, :process 0, :time 1}{:type :invoke, :process 0}";
    let read_ns: Vec<u64> = read(fractions).history.events().iter().map(|event| event.time_ns).collect();
    assert_eq!(read_ns, [500_000_000, 1_000_000_000, 1_000_000_000]);
}

#[test]
fn compressed_files_are_read_to_their_end_or_refused() {
    let (first, second) = ("process,type,f,value\n3,invoke,write,1\n", "3,ok,write,1\n");
    let expected = read(&format!("{first}{second}")).history;
    let gzip = |text: &str| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut encoder, text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    };
    let zstd = |text: &str| {
        ruzstd::encoding::compress_to_vec(text.as_bytes(), ruzstd::encoding::CompressionLevel::Fastest)
    };
    for packed in [[gzip(first), gzip(second)], [zstd(first), zstd(second)]] {
        let whole = packed.concat();
        let read = |packed: &[u8]| read_bytes(packed, "h.gz", ReadOptions::default());
        assert_eq!(read(&whole).unwrap().history, expected);
        for end in 4..whole.len() {
            // A whole first part is a file of its own.
            if end != packed[0].len() {
                let error = read(&whole[..end]).expect_err("torn").to_string();
                assert!(error.starts_with("h.gz:1:1: expected a whole "), "{error}");
            }
        }
    }
    let of_windows = format!("\u{feff}{first}{second}").replace('\n', "\r\n");
    let of_windows: Vec<u8> = of_windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read_bytes(&of_windows, "h", ReadOptions::default()).unwrap().history, expected);
    let error = read_bytes(b"PK\x03\x04", "h", ReadOptions::default()).unwrap_err().to_string();
    assert!(error.ends_with("found a zip archive or a spreadsheet. Unpack it first"), "{error}");
}

#[test]
fn a_file_is_refused_if_an_unknown_field_may_have_what_its_operations_need() {
    let record = |fields: &str, at: u8| format!("{{{fields},\"start\":{at},\"end\":{at}}}");
    for (records, what, field, usual) in [
        (
            [r#""client":0,"op":"write","foo":1"#, r#""client":0,"op":"write","foo":2"#],
            "the value of each `write`",
            "foo",
            "value",
        ),
        (
            [
                r#""client":0,"op":"read","value":null,"foo":1"#,
                r#""client":0,"op":"read","value":null,"foo":2"#,
            ],
            "the result of each `read`",
            "foo",
            "result",
        ),
        (
            [
                r#""client":0,"op":"write","value":1,"door":"a""#,
                r#""client":0,"op":"write","value":2,"door":"b""#,
            ],
            "the key of each operation",
            "door",
            "key",
        ),
        (
            [r#""op":"write","key":1,"value":1,"who":"a""#, r#""op":"write","key":1,"value":2,"who":"b""#],
            "the client of each operation",
            "who",
            "client",
        ),
    ] {
        let text: Vec<String> = (0..4).map(|at| record(records[usize::from(at) % 2], at)).collect();
        let error = error_of(&text.join("\n"));
        let expected = format!(
            "h:1:1: expected {what}, found none in the whole file. Fields that are not used: `{field}`. If one of them has it, rename it `{usual}`"
        );
        assert!(error.starts_with(&expected), "{error}");
        assert!(error.contains(". Names that are understood: "), "{error}");
    }
}

#[test]
fn a_file_is_refused_if_it_does_not_say_clearly_which_operations_succeeded() {
    let flags = r#"{"client":0,"op":"write","value":1,"applied":true,"start":0,"end":1}
                   {"client":0,"op":"write","value":2,"applied":false,"start":2,"end":3}"#;
    let error = error_of(flags);
    assert!(
        error.starts_with("h:2:20: expected to see whether `applied` says that `write` succeeded"),
        "{error}"
    );
    let answered =
        r#"{"client":0,"type":"call","op":"read"}{"client":0,"type":"answered","op":"read","value":5}"#;
    assert!(error_of(answered).starts_with("h:1:39: expected an event such as "), "{}", error_of(answered));
    let words = "client,op,result,start,end\n0,lock,ACQUIRED,0,1\n1,lock,BUSY,2,3\n";
    assert!(error_of(words).contains("found the results \"ACQUIRED\" and \"BUSY\""));
    // Tokens differ, too.
    assert!(read(&words.replace("ACQUIRED", "a7").replace("BUSY", "b8")).warnings.is_empty());
}

#[test]
fn the_initial_value_may_stand_beside_the_records() {
    let record = r#"{"client":0,"op":"read","value":0,"start":0,"end":1}"#;
    for (beside, initial) in [(r#""initial_value":0"#, Some(Value::Int(0))), (r#""seed":7"#, None)] {
        assert_eq!(read(&format!("{{{beside},\"history\":[{record}]}}")).initial, initial);
    }
}

#[test]
fn fields_that_differ_and_are_not_used_are_named_in_one_warning() {
    let report = read(
        r#"{"client":0,"node":"n1","op":"write","key":1,"value":1,"start":0,"end":1,"level":"info","shard":1}
           {"client":0,"node":"n2","op":"read","key":1,"value":1,"start":2,"end":3,"level":"info","shard":2}"#,
    );
    assert_eq!(warnings(&report), ["h:1:1: fields not used: `node`, `shard`"]);
    assert_eq!(report.history.events()[0].extra().len(), 3);
    let message = error_of("timestamp,client,action,result\n1,A,lock,start\n2,A,lock,acquired\n");
    assert!(message.contains("found the columns: `timestamp`, `client`, `action`, `result`;"), "{message}");
    let message = error_of("client,op,value,start,end\n0,incr,2,0,1\n0,incr,3,2,3\n");
    assert!(message.contains("Rename the field `delta` or `result`"), "{message}");
}

#[test]
fn a_clock_that_ticks_seldom_gives_a_warning() {
    let record = |number: u64| {
        format!(
            r#"{{"client":{},"op":"write","value":1,"start":{},"end":{}}}"#,
            number % 5,
            number / 5,
            number / 5 + 1
        )
    };
    let report = read(&(0..50).map(record).collect::<String>());
    assert!(matches!(&warnings(&report)[..], [only] if only.contains("Record finer times")), "{report:?}");
}

#[test]
fn a_duration_stands_for_the_end() {
    let ns =
        |text: &str| -> Vec<u64> { read(text).history.events().iter().map(|event| event.time_ns).collect() };
    let record = |times: &str| format!("{{\"client\":0,\"op\":\"write\",\"value\":1,{times}}}");
    assert_eq!(ns(&record(r#""start":100,"duration_us":2"#)), [100, 2_100]);
    assert_eq!(ns(&record(r#""start_ms":100,"latency":2"#)), [100_000_000, 102_000_000]);
    assert_eq!(ns(&record(r#""end":3000,"took_us":2"#)), [1_000, 3_000]);
    let dated = record(r#""start":"2026-01-05T10:00:00Z","elapsed":2"#);
    assert!(error_of(&dated).contains("expected the unit of `elapsed` in its name, such as `elapsed_ms`"));
    // Records are written at the end of their operations: if that is `time`, the times stand in order.
    let first = r#"{"client":0,"op":"write","value":1,"time":20,"took_ns":5}"#;
    let second = r#"{"client":1,"op":"write","value":2,"time":10,"took_ns":30}"#;
    assert_eq!(ns(&format!("{first}\n{second}")), [10, 20, 25, 40]);
    let error = error_of(&format!("{second}\n{first}").replace("30", "1"));
    assert!(error.contains("Rename it `start` or `end`"), "{error}");
}

#[test]
fn a_truncated_file_is_reported() {
    let table = "client,op,value,start,end\n0,write,1,0,1\n0,write,2,2,3\n0,write,3,4,";
    let warnings = read(table).warnings;
    assert!(warnings[0].to_string().starts_with("h:4:1: the last cell is empty here only"), "{warnings:?}");
    assert!(read(&format!("{table}\n")).warnings.is_empty());
    for text in [
        "client,op,value,start,end\n0,write,1,0,1\n0,write,2,",
        "client,op,value,start,end\n0,write,1,10,11\n0,write,2,20,2",
        "{\"client\":0,\"op\":\"write\",\"value\":1,\"start\":0,\"end\":1}\n{\"client\":0,\"op\":\"wr",
        "{:process 0, :type :invoke, :f :read}\n{:process 0, :ty",
    ] {
        let error = error_of(text);
        assert!(error.ends_with("it may be cut off, and its last line can be dropped"), "{error}");
    }
}

/// Two clients that write a register by turns, as events `client kind value time`.
fn by_turns(operations: u64) -> Vec<(u64, &'static str, u64, u64)> {
    let operation = |number: u64| {
        let start = number * 10;
        [(number % 2, "invoke", number, start), (number % 2, "ok", number, start + 5)]
    };
    (0..operations).flat_map(operation).collect()
}

fn lines(events: &[(u64, &str, u64, u64)]) -> String {
    let line = |(client, kind, value, time): &(u64, &str, u64, u64)| {
        format!(
            "{{\"client\":{client},\"type\":\"{kind}\",\"f\":\"write\",\"value\":{value},\"time\":{time}}}\n"
        )
    };
    events.iter().map(line).collect()
}

#[test]
fn logs_that_clients_wrote_in_batches_are_put_in_order_of_time() {
    let expected = by_turns(64);
    // Each client keeps 4 operations back, or 20, so that the clock steps back only twice.
    let batched = |operations: u64, kept: u64| {
        let mut batched = by_turns(operations);
        batched.sort_by_key(|(client, _, value, _)| (value / (2 * kept), *client));
        lines(&batched)
    };
    for kept in [4, 20] {
        let report = read(&batched(64, kept));
        let values: Vec<String> =
            report.history.operations().iter().map(|operation| operation.value().to_string()).collect();
        assert_eq!(values, (0..64).map(|value| value.to_string()).collect::<Vec<_>>());
        assert!(report.warnings[0].message.contains("--order-by record"), "{:?}", report.warnings);
    }
    // A few short batches can also be clients with other clocks.
    assert!(error_of(&batched(14, 6)).contains("--order-by"));

    // One operation at a time, and clients whose clocks differ: nobody can see which is right.
    let skewed: Vec<_> = expected
        .iter()
        .map(|&(client, kind, value, time)| (client, kind, value, time + client * 100))
        .collect();
    assert!(error_of(&lines(&skewed)).contains("--order-by"));
    // Also if the lines of a few operations are mixed.
    let mut mixed = skewed;
    mixed.swap(1, 2);
    assert!(error_of(&lines(&mixed)).contains("--order-by"));

    // A clock that was set once.
    let mut set = expected;
    set[60..].iter_mut().for_each(|event| event.3 -= 100);
    let report = read(&lines(&set));
    assert!(report.warnings[0].message.contains("the order of the events decides"), "{:?}", report.warnings);
}

/// The examples of `docs/formats.md`: what is in a fence that names the notation of a history.
fn documented_examples(page: &str) -> Vec<&str> {
    let fences: Vec<&str> = page.split("```").skip(1).step_by(2).collect();
    let examples = fences.iter().filter_map(|fence| fence.split_once('\n'));
    let notations = ["json", "csv", "clojure", "text"];
    examples.filter(|(notation, _)| notations.contains(notation)).map(|(_, example)| example).collect()
}

#[test]
fn every_example_of_the_documentation_is_read_without_a_warning() {
    let examples = documented_examples(include_str!("../../../docs/formats.md"));
    assert!(examples.len() > 10);
    for example in examples {
        let report = read(example);
        assert!(report.warnings.is_empty(), "{:?}\n{example}", report.warnings);
        let operations = report.history.operations();
        assert!(!operations.is_empty());
        assert!(operations.iter().all(|operation| !operation.f().is_empty()), "{example}");
    }
}

/// The same operations as whole operations, as events, and as events of a recorder (`kind`, `f`). Each has a call and a result: fields of JSON.
fn in_each_form(operations: &[(&str, &str)]) -> [String; 3] {
    let (mut whole, mut events, mut recorded) = (String::new(), String::new(), String::new());
    for (position, (call, result)) in operations.iter().enumerate() {
        let (start, end) = (20 * position, 20 * position + 10);
        whole += &format!("{{\"client\":{position},{call},{result}\"start\":{start},\"end\":{end}}}\n");
        let f = call.split(',').next().unwrap_or_default();
        events += &format!("{{\"client\":{position},\"event\":\"invoke\",{call}}}\n");
        events += &format!("{{\"client\":{position},\"event\":\"return\",{result}{f}}}\n");
        let (f, result) = (f.replace("\"op\"", "\"f\""), result.replace("\"result\"", "\"value\""));
        let call = call.replace("\"op\"", "\"f\"");
        recorded += &format!("{{\"process\":{position},\"kind\":\"invoke\",{call}}}\n");
        recorded += &format!("{{\"process\":{position},\"kind\":\"ok\",{result}{f}}}\n");
    }
    [whole, events, recorded]
}

/// Operations, each with its result.
type WithResults<'a> = &'a [(&'a str, &'a str)];

#[test]
fn a_result_means_the_same_in_events_and_in_whole_operations() {
    let cases: [(WithResults<'_>, &[&str]); 5] = [
        (&[(r#""op":"cas","value":[5,2]"#, r#""result":false,"#)], &["0 cas - [5 2] -> fail"]),
        (
            &[(r#""op":"acquire""#, r#""result":true,"#), (r#""op":"acquire""#, r#""result":false,"#)],
            &["0 acquire - nil -> nil", "1 acquire - nil -> fail"],
        ),
        (
            &[(r#""op":"acquire""#, r#""result":7,"#), (r#""op":"release""#, r#""result":true,"#)],
            &["0 acquire - nil -> 7", "1 release - nil -> nil"],
        ),
        (
            &[(r#""op":"increment""#, r#""result":1,"#), (r#""op":"increment""#, r#""result":1,"#)],
            &["0 increment-and-get - nil -> 1", "1 increment-and-get - nil -> 1"],
        ),
        (
            &[
                (r#""op":"add","value":1"#, r#""result":false,"#),
                (r#""op":"remove","value":2"#, r#""result":false,"#),
                (r#""op":"contains","value":1"#, r#""result":true,"#),
            ],
            &["0 add - 1 -> false", "1 remove - 2 -> false", "2 contains - 1 -> true"],
        ),
    ];
    for (operations, expected) in cases {
        for text in in_each_form(operations) {
            assert_eq!(in_words(&read(&text)), expected, "{text}");
        }
    }
}
