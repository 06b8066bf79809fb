from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0039_revision_38"),)
    operations = (InstallSchema(39),)
