<?xml version="1.0" encoding="UTF-8"?>
<testsuite xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:noNamespaceSchemaLocation="https://maven.apache.org/surefire/maven-surefire-plugin/xsd/surefire-test-report.xsd" name="ShopTest" time="0.001" tests="6" errors="1" skipped="1" failures="2">
  <testcase name="ok" classname="ShopTest" time="0"/>
  <testcase name="pays" classname="ShopTest" time="0">
    <failure message="paid twice expected:&lt;1&gt; but was:&lt;17&gt;" type="java.lang.AssertionError"><![CDATA[java.lang.AssertionError: paid twice expected:<1> but was:<17>
	at ShopTest.pays(ShopTest.java:5)
]]></failure>
    <rerunFailure message="paid twice expected:&lt;1&gt; but was:&lt;17&gt;" type="java.lang.AssertionError">
      <stackTrace><![CDATA[java.lang.AssertionError: paid twice expected:<1> but was:<17>
	at ShopTest.pays(ShopTest.java:5)
]]></stackTrace>
    </rerunFailure>
  </testcase>
  <testcase name="flaky" classname="ShopTest" time="0">
    <flakyError message="too early" type="java.lang.IllegalStateException">
      <stackTrace>java.lang.IllegalStateException: too early
	at ShopTest.flaky(ShopTest.java:6)
</stackTrace>
    </flakyError>
  </testcase>
  <testcase name="later" classname="ShopTest" time="0">
    <skipped/>
  </testcase>
</testsuite>
