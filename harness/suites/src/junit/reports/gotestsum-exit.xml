<?xml version="1.0" encoding="UTF-8"?>
<testsuites tests="2" failures="1" errors="0" time="0.752875">
	<testsuite tests="2" failures="1" time="0.012000" name="shop/exit" timestamp="2027-01-05T11:59:13Z">
		<testcase classname="shop/exit" name="TestExit" time="-0.000000">
			<failure message="Failed" type="">=== RUN   TestExit&#xA;</failure>
		</testcase>
		<testcase classname="shop/exit" name="TestOk" time="0.000000"></testcase>
	</testsuite>
</testsuites>
