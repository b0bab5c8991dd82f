<?xml version="1.0" encoding="UTF-8"?>
<testsuites tests="1" failures="1" errors="0" time="0.589341">
	<testsuite tests="1" failures="1" time="0.009000" name="shop/boom" timestamp="2027-01-05T11:59:13Z">
		<testcase classname="shop/boom" name="TestBoom" time="0.000000">
			<failure message="Failed" type="">=== RUN   TestBoom&#xA;--- FAIL: TestBoom (0.00s)&#xA;panic: no stock [recovered]&#xA;&#x9;panic: no stock&#xA;&#xA;goroutine 6 [running]:&#xA;testing.tRunner.func1.2({0x5031a0, 0x551cf0})&#xA;&#x9;/usr/lib/go-1.19/src/testing/testing.go:1396 +0x24e&#xA;testing.tRunner.func1()&#xA;&#x9;/usr/lib/go-1.19/src/testing/testing.go:1399 +0x39f&#xA;panic({0x5031a0, 0x551cf0})&#xA;&#x9;/usr/lib/go-1.19/src/runtime/panic.go:884 +0x212&#xA;shop/boom.TestBoom(0x0?)&#xA;&#x9;/shop/boom/a_test.go:3 +0x27&#xA;testing.tRunner(0xc000007520, 0x52f778)&#xA;&#x9;/usr/lib/go-1.19/src/testing/testing.go:1446 +0x10b&#xA;created by testing.(*T).Run&#xA;&#x9;/usr/lib/go-1.19/src/testing/testing.go:1493 +0x35f&#xA;</failure>
		</testcase>
	</testsuite>
</testsuites>
