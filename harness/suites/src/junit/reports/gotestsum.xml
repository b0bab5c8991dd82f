<?xml version="1.0" encoding="UTF-8"?>
<testsuites tests="9" failures="5" errors="0" time="3.626354">
	<testsuite tests="9" failures="5" time="0.026000" name="shop" timestamp="2027-01-05T11:59:09Z">
		<testcase classname="shop" name="TestPay/cash" time="0.000000">
			<failure message="Failed" type="">=== RUN   TestPay/cash&#xA;    shop_test.go:7: paid twice: 17&#xA;    --- FAIL: TestPay/cash (0.00s)&#xA;</failure>
		</testcase>
		<testcase classname="shop" name="TestPay" time="0.000000">
			<failure message="Failed" type="">=== RUN   TestPay&#xA;--- FAIL: TestPay (0.00s)&#xA;</failure>
		</testcase>
		<testcase classname="shop" name="TestFlaky" time="0.000000">
			<failure message="Failed" type="">=== RUN   TestFlaky&#xA;    shop_test.go:9: too early&#xA;--- FAIL: TestFlaky (0.00s)&#xA;</failure>
		</testcase>
		<testcase classname="shop" name="TestPay/cash" time="0.000000">
			<failure message="Failed" type="">=== RUN   TestPay/cash&#xA;    shop_test.go:7: paid twice: 17&#xA;    --- FAIL: TestPay/cash (0.00s)&#xA;</failure>
		</testcase>
		<testcase classname="shop" name="TestPay" time="0.000000">
			<failure message="Failed" type="">=== RUN   TestPay&#xA;--- FAIL: TestPay (0.00s)&#xA;</failure>
		</testcase>
		<testcase classname="shop" name="TestSkip" time="0.000000">
			<skipped message="=== RUN   TestSkip&#xA;    shop_test.go:4: none&#xA;--- SKIP: TestSkip (0.00s)&#xA;"></skipped>
		</testcase>
		<testcase classname="shop" name="TestOk" time="0.000000"></testcase>
		<testcase classname="shop" name="TestPay/card" time="0.000000"></testcase>
		<testcase classname="shop" name="TestFlaky" time="0.000000"></testcase>
	</testsuite>
</testsuites>
